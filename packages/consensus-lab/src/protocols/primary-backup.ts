import { ElectionTimer, HEARTBEAT_TICKS } from '../world/host.js'
import { ballotAbove, type Replica, type ReplicaHost, type Value } from './replica.js'

/** Values of the primary of `epoch`. They replace the log from `slot` on. */
interface Suffix {
  readonly epoch: number
  readonly slot: number
  readonly values: readonly Value[]
}

/** A heartbeat has no values. Its `slot` tells a backup how long the log should be. */
interface PrimaryMessage extends Suffix {
  readonly kind: 'copy' | 'heartbeat'
}

type PrimaryBackupMessage =
  | PrimaryMessage
  /** Asks for the log from `slot` on. */
  | { readonly kind: 'fetch'; readonly slot: number }

/**
 * Asynchronous replication with failover by timeout. This is not consensus, and it loses writes.
 *
 * The primary answers after its own sync, and then replicates. A backup that hears nothing takes
 * over, without asking anybody. When two primaries meet, the higher epoch wins.
 * Source: Kleppmann, "Designing Data-Intensive Applications" (2017), chapter 5, "Handling Node
 * Outages".
 */
export class PrimaryBackup implements Replica<PrimaryBackupMessage> {
  /** True while this replica believes that it is the primary. Several may believe so at once. */
  takesWrites = false
  readonly #host: ReplicaHost<PrimaryBackupMessage, Suffix>
  readonly #timer: ElectionTimer
  readonly #values: Value[] = []
  /** The highest epoch seen. */
  #epoch = 0
  /** The epoch whose primary wrote `#values`. It lags until a backup has the new log. */
  #logEpoch = 0
  #ticks = 0

  constructor(host: ReplicaHost<PrimaryBackupMessage, Suffix>) {
    this.#host = host
    this.#timer = new ElectionTimer(host.random)
    for (const suffix of host.saved) this.#replace(suffix)
    this.#decide(0, this.#values)
  }

  propose(value: Value): void {
    const suffix = this.#suffixAtEnd([value])
    this.#write(suffix)
    this.#host.afterSync(() => this.#host.broadcast({ kind: 'copy', ...suffix }))
  }

  tick(): void {
    if (this.takesWrites) {
      if (++this.#ticks % HEARTBEAT_TICKS === 0) this.#sendHeartbeat()
    } else if (this.#timer.tick()) {
      this.takesWrites = true
      this.#epoch = ballotAbove(this.#epoch, this.#host)
      this.#host.note(`takes over in epoch ${this.#epoch}`)
      // The empty suffix saves the new epoch.
      this.#write(this.#suffixAtEnd([]))
      this.#sendHeartbeat()
    }
  }

  receive(from: number, message: PrimaryBackupMessage): void {
    if (message.kind === 'fetch') this.#onFetch(from, message.slot)
    else this.#onPrimaryMessage(from, message)
  }

  #onFetch(backup: number, slot: number): void {
    if (!this.takesWrites || slot > this.#values.length) return
    const copy = { kind: 'copy', epoch: this.#epoch, slot, values: this.#values.slice(slot) } as const
    this.#host.afterSync(() => this.#host.send(backup, copy))
  }

  #onPrimaryMessage(primary: number, { kind, epoch, slot, values }: PrimaryMessage): void {
    if (epoch < this.#epoch) return
    if (this.takesWrites) this.#host.note('steps down')
    this.takesWrites = false
    this.#epoch = epoch
    this.#timer.reset()
    // A log from another epoch may differ anywhere, so the backup replaces all of it.
    const isSameLog = epoch === this.#logEpoch
    const matchingSlots = isSameLog ? this.#values.length : 0
    const hasGap = slot > matchingSlots
    const hasNewValues = kind === 'copy' && slot + values.length > matchingSlots
    if (hasGap) this.#host.send(primary, { kind: 'fetch', slot: matchingSlots })
    else if (!isSameLog || hasNewValues) this.#write({ epoch, slot, values })
  }

  #sendHeartbeat(): void {
    const heartbeat = { kind: 'heartbeat', ...this.#suffixAtEnd([]) } as const
    this.#host.afterSync(() => this.#host.broadcast(heartbeat))
  }

  #suffixAtEnd(values: readonly Value[]): Suffix {
    return { epoch: this.#epoch, slot: this.#values.length, values }
  }

  /** Decides the values after the local sync, without waiting for any other replica. */
  #write(suffix: Suffix): void {
    this.#replace(suffix)
    this.#host.save(suffix)
    this.#host.afterSync(() => this.#decide(suffix.slot, suffix.values))
  }

  #replace({ epoch, slot, values }: Suffix): void {
    this.#epoch = epoch
    this.#logEpoch = epoch
    this.#values.splice(slot, Infinity, ...values)
  }

  #decide(firstSlot: number, values: readonly Value[]): void {
    for (const [at, value] of values.entries()) this.#host.log.decide(firstSlot + at, value)
  }
}
