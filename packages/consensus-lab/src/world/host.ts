import type { Clock, Random } from '@cordillera/base'

/** Every protocol uses Cordillera's default timeouts, counted in ticks of this length. */
export const TICK_MS = 100
export const HEARTBEAT_TICKS = 3
export const ELECTION_TICKS = 10

export interface Message {
  readonly kind: string
}

/** The code of one node. It sends messages `M`. A restart creates a new instance. */
export interface Program<M extends Message = Message> {
  receive(from: number, message: M): void
  tick(): void
  /** The text of a message in a trace. By default, the trace lists its fields. */
  describe?(message: M): string | undefined
}

/** Everything that a program can use. It sends messages `M` and saves records `R`. */
export interface Host<M extends Message = Message, R = never> {
  /** Nodes are numbered from 1. */
  readonly id: number
  readonly peers: readonly number[]
  readonly clock: Clock
  readonly random: Random
  /** The records that earlier runs of this node left on its disk, oldest first. */
  readonly saved: readonly R[]
  /** The network may lose, delay, reorder and repeat messages, except those to the node itself. */
  send(to: number, message: M): void
  /** Sends to all peers. */
  broadcast(message: M): void
  /** Appends a record to the disk, which costs one sync. A crash before the sync may lose it. */
  save(record: R): void
  /** Calls back once all records saved so far are durable. */
  afterSync(callback: () => void): void
  /** Adds a line to the trace. */
  note(text: string): void
}

/** Expires after one to two seconds, like the election timer of Raft. */
export class ElectionTimer {
  readonly #random: Random
  #ticksLeft = 0

  constructor(random: Random) {
    this.#random = random
    this.reset()
  }

  reset(): void {
    this.#ticksLeft = ELECTION_TICKS + this.#random.below(ELECTION_TICKS)
  }

  /** Returns true if the timer has expired, and then starts it again. */
  tick(): boolean {
    if (--this.#ticksLeft > 0) return false
    this.reset()
    return true
  }
}
