import type { Host, Message, Program } from '../world/host.js'
import { type Log, NO_OP, type Protocol, type Replica, type Value } from './replica.js'

/** See Santos and Schiper, "Tuning Paxos for High-Throughput with Batching and Pipelining". */
export interface Tuning {
  /** The most writes in one log slot. */
  readonly batchMax: number
  /** The most slots that a node proposes at a time. A lost proposal keeps its place. */
  readonly pipelineMax: number
}

/** Sees every proposal and decision of every node. */
export interface Observer {
  onProposed(value: Value): void
  onDecided(node: number, slot: number, value: Value): void
}

/**
 * The replicated state machine, which is the same above every protocol. A write is just its request
 * id, and the state is the list of applied writes. A client gets "ok" once its write is applied.
 */
export class ReplicatedStateMachine implements Program, Log {
  readonly replica: Replica
  firstGap = 0
  /** In log order. */
  readonly applied: string[] = []
  readonly #dedupTable = new Set<string>()
  readonly #host: Host
  readonly #tuning: Tuning
  readonly #observer: Observer
  readonly #values: (Value | undefined)[] = []
  readonly #queue: string[] = []
  readonly #inFlight = new Set<Value>()
  readonly #waiting = new Map<string, () => void>()

  constructor(host: Host, protocol: Protocol, tuning: Tuning, observer: Observer) {
    this.#host = host
    this.#tuning = tuning
    this.#observer = observer
    this.replica = protocol.start({ ...host, quorum: Math.floor((host.peers.length + 1) / 2) + 1, log: this })
  }

  /** `id` must not contain a comma. */
  write(id: string, onOk: () => void): void {
    this.#waiting.set(id, onOk)
    this.#queue.push(id)
    this.#host.clock.defer(() => this.#propose())
  }

  at(slot: number): Value | undefined {
    return this.#values[slot]
  }

  decide(slot: number, value: Value): void {
    this.#observer.onDecided(this.#host.id, slot, value)
    const known = this.#values[slot]
    if (known !== undefined && known !== value) this.#rollBack(slot)
    this.#values[slot] = value
    while (this.#values[this.firstGap] !== undefined) this.#apply(this.#values[this.firstGap++]!)
  }

  receive(from: number, message: Message): void {
    this.replica.receive(from, message)
  }

  tick(): void {
    this.replica.tick()
  }

  describe(message: Message): string | undefined {
    return this.replica.describe?.(message)
  }

  #propose(): void {
    const { batchMax, pipelineMax } = this.#tuning
    while (this.#queue.length > 0 && this.#inFlight.size < pipelineMax && this.replica.takesWrites) {
      const value = this.#queue.splice(0, batchMax).join()
      this.#inFlight.add(value)
      this.#observer.onProposed(value)
      this.replica.propose(value)
    }
  }

  #apply(value: Value): void {
    if (value === NO_OP) return
    for (const id of value.split(',')) {
      if (!this.#dedupTable.has(id)) this.applied.push(id)
      this.#dedupTable.add(id)
      const onOk = this.#waiting.get(id)
      this.#waiting.delete(id)
      onOk?.()
    }
    if (this.#inFlight.delete(value)) this.#host.clock.defer(() => this.#propose())
  }

  /** Consensus never gets here. A deposed primary does, when it adopts its successor's log. */
  #rollBack(slot: number): void {
    this.#host.note(`discards ${JSON.stringify(this.#values.splice(slot))}`)
    this.#dedupTable.clear()
    this.firstGap = 0
    this.applied.length = 0
  }
}
