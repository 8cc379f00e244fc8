import { type Clock, CordilleraError, promised, type Version } from '@cordillera/base'
import { systemKey, type VersionedValue } from '@cordillera/ranges'
import type { Router } from './router.js'

export interface IdAllocatorDeps {
  readonly router: Pick<Router, 'get' | 'put'>
  readonly clock: Clock
  readonly name: string
  /** The first id not used when the cluster was founded. It must be the same on every node. */
  readonly first: number
}

const TIMEOUT_MS = 5_000

/** Allocates cluster-wide unique ids by compare-and-set on the system key `next/<name>`. */
export class IdAllocator {
  readonly #deps: IdAllocatorDeps

  constructor(deps: IdAllocatorDeps) {
    this.#deps = deps
  }

  /** Resolves to the first of `count` consecutive ids. A failure may leave a gap. */
  async allocate(count = 1): Promise<number> {
    const deadlineMs = this.#deps.clock.now() + TIMEOUT_MS
    for (;;) {
      const known = await this.#read(deadlineMs)
      const id = known === undefined ? this.#deps.first : parseId(known.value)
      if (await this.#tryTake(id + count, known?.version ?? 0, deadlineMs)) return id
    }
  }

  #read(deadlineMs: number): Promise<VersionedValue | undefined> {
    const { router, name } = this.#deps
    return promised((done) => router.get(systemKey('next', name), deadlineMs, done))
  }

  #tryTake(next: number, ifVersion: Version, deadlineMs: number): Promise<boolean> {
    const { router, name } = this.#deps
    const value = new TextEncoder().encode(String(next))
    const guard = { ifVersion }
    return new Promise((resolve, reject) => {
      const done = (error: CordilleraError | undefined): void => {
        // After an unknown outcome, the ids may belong to another node.
        if (error?.code === 'VERSION_MISMATCH' || error?.code === 'OUTCOME_UNKNOWN') resolve(false)
        else if (error !== undefined) reject(error)
        else resolve(true)
      }
      router.put(systemKey('next', name), value, deadlineMs, done, guard)
    })
  }
}

function parseId(bytes: Uint8Array): number {
  const id = Number(new TextDecoder().decode(bytes))
  if (!Number.isSafeInteger(id) || id < 1)
    throw new CordilleraError('CORRUPT', { detail: 'the id counter is not a positive integer' })
  return id
}
