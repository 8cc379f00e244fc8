import { ElectionTimer, HEARTBEAT_TICKS } from '../world/host.js'
import { ballotAbove, type Replica, type ReplicaHost, type Value } from './replica.js'

/** Values of the primary of `epoch`. They replace the log from `slot` on. */
interface Suffix {
  readonly epoch: number
  readonly slot: number
  readonly values: readonly Value[]
}

type PrimaryBackupMessage =
  | ({ readonly kind: 'copy' | 'heartbeat' } & Suffix)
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
  takesWrites = false
  readonly #host: ReplicaHost<PrimaryBackupMessage, Suffix>
  readonly #timer: ElectionTimer
  readonly #values: Value[] = []
  /** The highest epoch seen, and the epoch whose primary wrote `#values`. */
  #epoch = 0
  #logEpoch = 0
  #ticks = 0

  constructor(host: ReplicaHost<PrimaryBackupMessage, Suffix>) {
    this.#host = host
    this.#timer = new ElectionTimer(host.random)
    for (const suffix of host.saved) this.#replace(suffix)
    this.#decide(0, this.#values)
  }

  propose(value: Value): void {
    const suffix = this.#next([value])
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
      this.#write(this.#next([]))
      this.#sendHeartbeat()
    }
  }

  receive(from: number, message: PrimaryBackupMessage): void {
    const host = this.#host
    if (message.kind === 'fetch') {
      const { slot } = message
      if (!this.takesWrites || slot > this.#values.length) return
      const copy = { kind: 'copy', epoch: this.#epoch, slot, values: this.#values.slice(slot) } as const
      host.afterSync(() => host.send(from, copy))
      return
    }
    const { kind, epoch, slot, values } = message
    if (epoch < this.#epoch) return
    if (this.takesWrites) host.note('steps down')
    this.takesWrites = false
    this.#epoch = epoch
    this.#timer.reset()
    // A log from another epoch may differ anywhere, so the backup replaces all of it.
    const isCurrent = epoch === this.#logEpoch
    const matching = isCurrent ? this.#values.length : 0
    if (slot > matching) host.send(from, { kind: 'fetch', slot: matching })
    else if (!isCurrent || (kind === 'copy' && slot + values.length > matching)) this.#write({ epoch, slot, values })
  }

  #sendHeartbeat(): void {
    const heartbeat = { kind: 'heartbeat', ...this.#next([]) } as const
    this.#host.afterSync(() => this.#host.broadcast(heartbeat))
  }

  #next(values: readonly Value[]): Suffix {
    return { epoch: this.#epoch, slot: this.#values.length, values }
  }

  #write(suffix: Suffix): void {
    this.#replace(suffix)
    this.#host.save(suffix)
    this.#host.afterSync(() => this.#decide(suffix.slot, suffix.values))
  }

  #replace({ epoch, slot, values }: Suffix): void {
    this.#epoch = this.#logEpoch = epoch
    this.#values.splice(slot, Infinity, ...values)
  }

  #decide(firstSlot: number, values: readonly Value[]): void {
    for (const [at, value] of values.entries()) this.#host.log.decide(firstSlot + at, value)
  }
}
