import { badRequest, CordilleraError, type Version } from '@cordillera/base'
import type { Fence } from '@cordillera/ranges'
import type { OpenSnapshot } from '../store/database-store.js'
import { LEASE, Lock, SOURCE } from './lock.js'

/** An option of reads, writes, `add`, `touch` and `transaction`. See `docs/coordination.md`. */
export interface WhileLocked {
  /**
   * A lock, or its `until`. The call takes effect before anybody else can get the lock. Otherwise
   * it fails with `LOCK_LOST` and writes nothing. An `undefined` fails with `BAD_REQUEST`.
   */
  readonly while?: Lock | number
}

/** Runs calls under the option `while`. */
export interface Fencing {
  write<Result>(send: (fence: Fence) => Promise<Result>): Promise<Result>
  /** Rejects with LOCK_LOST unless the new snapshot is below the fence. */
  openSnapshot(open: () => Promise<OpenSnapshot>): Promise<OpenSnapshot>
}

/** Returns undefined without the option. `source` is that of the database's store. */
export function fencingOf(
  { while: lock }: { readonly while?: WhileLocked['while'] },
  source: object,
): Fencing | undefined {
  if (lock === undefined) return undefined
  if (lock instanceof Lock) {
    // The timestamps of two clusters cannot be compared.
    if (lock[SOURCE] !== source) throw badRequest('the lock belongs to another directory or cluster')
    const lease = lock[LEASE]
    return {
      write: (send) => lease.fenced(send),
      openSnapshot: below(
        () => (lease.hasEnded ? 0 : lease.until),
        () => lease.check(),
      ),
    }
  }
  if (!Number.isSafeInteger(lock) || lock < 1) throw badRequest('while must be a lock, or the until of a lock')
  return { write: (send) => send({ until: lock }), openSnapshot: below(() => lock) }
}

/** The fence is read after the snapshot has opened, because the lock may be released meanwhile. */
function below(until: () => Version, check?: () => void): Fencing['openSnapshot'] {
  return async (open) => {
    check?.()
    const snapshot = await open()
    if (snapshot.version < until()) return snapshot
    snapshot.close()
    throw new CordilleraError('LOCK_LOST')
  }
}
