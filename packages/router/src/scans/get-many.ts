import type { CordilleraError, Key, Version } from '@cordillera/base'
import type { VersionedValue } from '@cordillera/ranges'
import type { SnapshotSource } from '@cordillera/timestamps'
import type { AdmissionController } from '../dispatch/admission-controller.js'
import { routerClosed } from '../dispatch/refusals.js'
import type { RequestDispatcher } from '../dispatch/request-dispatcher.js'

/** Receives the value of `keys[index]`. If it returns an error, the whole read fails with it. */
export type ValueConsumer = (index: number, found: VersionedValue) => CordilleraError | undefined

interface GetManyDeps {
  readonly snapshots: SnapshotSource
  readonly admission: AdmissionController
  readonly dispatcher: RequestDispatcher
}

/** The keys count as parts of one operation, so that they do not crowd out other callers. */
export function getMany(
  { snapshots, admission, dispatcher }: GetManyDeps,
  keys: readonly Key[],
  deadlineMs: number,
  take: ValueConsumer,
): Promise<Version> {
  return new Promise((resolve, reject) => {
    const onSnapshot = admission.expectParts(keys.length)
    snapshots.open(0, deadlineMs, (error, at) => {
      onSnapshot()
      if (error !== undefined) return reject(error)
      let left = keys.length
      const reads = new Set<object>()
      const end = (failure: CordilleraError | undefined): void => {
        left = 0
        snapshots.close(at, false)
        if (failure === undefined) resolve(at)
        else {
          // The remaining values could add up to gigabytes.
          dispatcher.abandon(reads)
          reject(failure)
        }
      }
      const refusal = admission.isClosed ? routerClosed() : undefined
      if (refusal !== undefined || left === 0) return end(refusal)
      for (const [index, key] of keys.entries()) {
        const done = admission.beginPart<VersionedValue | undefined>((error, found) => {
          if (left === 0) return
          const failure = error ?? (found && take(index, found))
          if (failure !== undefined || --left === 0) end(failure)
        })
        reads.add(done)
        dispatcher.read(key, at, deadlineMs, done)
      }
    })
  })
}
