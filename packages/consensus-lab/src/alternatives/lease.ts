import { every } from '@cordillera/base'
import { MachineClock } from '@cordillera/simulator'
import type { ClusterUnderTest } from '../checks/cluster-under-test.js'

/**
 * A lease lets one worker at a time use a storage service, with consensus only for the lease.
 * A paused worker can outlive its lease, so each write carries a fencing token.
 * Sources: Burrows, "The Chubby lock service" (2006), section 2.4, where tokens are "sequencers";
 * Kleppmann, "How to do distributed locking" (2016).
 */

/** Longer than an election of the lock service, so that only a long pause loses the lease. */
export const LEASE_MS = 5_000
/** Far below `LEASE_MS`, so that the holder writes many times in each lease. */
const WORK_EVERY_MS = 100
/** The gap between checking the lease and writing, in which a pause does its harm. */
const WORK_MS = 10

interface Lease {
  readonly holder: string
  readonly untilMs: number
  /** It grows whenever the holder changes. */
  readonly token: number
}

/** The lock service. Its state is a function of the log, whose requests read `holder@time`. */
function leaseAfter(log: readonly string[]): Lease {
  let lease: Lease = { holder: '', untilMs: 0, token: 0 }
  for (const request of log.filter((id) => id.includes('@'))) {
    const [holder, time] = request.split('@') as [string, string]
    const untilMs = Number(time) + LEASE_MS
    if (holder === lease.holder) lease = { ...lease, untilMs: Math.max(untilMs, lease.untilMs) }
    else if (Number(time) >= lease.untilMs) lease = { holder, untilMs, token: lease.token + 1 }
  }
  return lease
}

export class FencedStorage {
  readonly accepted: { readonly holder: string; readonly token: number; readonly atMs: number }[] = []
  refusedCount = 0
  readonly #checksTokens: boolean

  constructor(checksTokens: boolean) {
    this.#checksTokens = checksTokens
  }

  write({ holder, token }: Lease, atMs: number): boolean {
    const isRefused = this.#checksTokens && token < (this.accepted.at(-1)?.token ?? 0)
    if (isRefused) this.refusedCount++
    else this.accepted.push({ holder, token, atMs })
    return !isRefused
  }
}

/** Writes to the storage whenever its own clock says that it holds the lease. */
export class LeaseHolder {
  readonly clock: MachineClock
  /** True between the check of the lease and the write. */
  isWorking = false
  #lease: Lease | undefined

  constructor(name: string, locks: ClusterUnderTest, storage: FencedStorage) {
    const clock = new MachineClock(locks.clock, locks.clock.now())
    this.clock = clock
    const askForLease = (): void => {
      const leader = locks.leader()
      if (leader === undefined) return
      const { applied } = locks.machine(leader).program!
      locks.submit(`${name}@${clock.now()}`, leader, () => (this.#lease = leaseAfter(applied)))
    }
    askForLease()
    every(clock, LEASE_MS / 5, askForLease)
    every(clock, WORK_EVERY_MS, () => {
      const lease = this.#lease
      if (lease?.holder !== name || clock.now() >= lease.untilMs) return
      this.isWorking = true
      clock.after(WORK_MS, () => {
        this.isWorking = false
        const isAccepted = storage.write(lease, locks.clock.now())
        locks.note(
          undefined,
          `storage ${isAccepted ? 'accepts' : 'refuses'} a write of ${name} with token ${lease.token}`,
        )
      })
    })
  }
}
