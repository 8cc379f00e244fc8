import { Buffer } from 'node:buffer'
import { NONE } from '@cordillera/base'
import {
  defaultRaftLimits,
  type Entry,
  entryPayload,
  type HardState,
  type Message,
  RaftGroup,
} from '@cordillera/raft-core'
import { ELECTION_TICKS, HEARTBEAT_TICKS } from '../world/host.js'
import type { Replica, ReplicaHost, Value } from './replica.js'

export interface RaftRecord {
  readonly entries: readonly Entry[]
  readonly hardState: HardState | undefined
}

/**
 * A host for the `RaftGroup` that Cordillera itself runs. It does what each `Ready` says.
 * Source: Ongaro, "Consensus: Bridging Theory and Practice" (2014), chapter 3.
 */
export class Raft implements Replica<Message> {
  readonly #host: ReplicaHost<Message, RaftRecord>
  readonly #entries: Entry[] = []
  readonly #group: RaftGroup

  constructor(host: ReplicaHost<Message, RaftRecord>) {
    this.#host = host
    for (const { entries } of host.saved) this.#append(entries)
    const entries = this.#entries
    this.#group = new RaftGroup({
      ...defaultRaftLimits,
      electionTimeoutTicks: ELECTION_TICKS,
      heartbeatIntervalTicks: HEARTBEAT_TICKS,
      replicaId: host.id,
      configuration: { voters: [host.id, ...host.peers], outgoing: [], learners: [] },
      random: host.random,
      hardState: host.saved.findLast((record) => record.hardState)?.hardState ?? {
        term: 0,
        vote: NONE,
        commitIndex: 0,
      },
      appliedIndex: 0,
      log: {
        compactedIndex: 0,
        get lastIndex() {
          return entries.length
        },
        termAt: (index) => (index === 0 ? 0 : entries[index - 1]?.term),
        entries: (from, to) => entries.slice(from - 1, to),
      },
    })
  }

  get takesWrites(): boolean {
    return this.#group.role === 'leader'
  }

  propose(value: Value): void {
    this.#group.propose(Buffer.from(value))
    this.#drain()
  }

  tick(): void {
    this.#group.tick()
    this.#drain()
  }

  receive(_from: number, message: Message): void {
    this.#group.step(message)
    this.#drain()
  }

  describe(message: Message): string {
    const head = `${'pre' in message && message.pre ? 'pre-' : ''}${message.kind} term=${message.term}`
    if (message.kind === 'vote-reply') return `${head} granted=${message.granted}`
    if (message.kind === 'append-reply') return `${head} index=${message.index} accepted=${message.accepted}`
    if (message.kind !== 'append-request') return head
    return `${head} after=${message.prevIndex} entries=${JSON.stringify(message.entries.map(valueIn))}`
  }

  #drain(): void {
    const host = this.#host
    const group = this.#group
    while (group.hasReady()) {
      const { entries, hardState, messages, messagesAfterSync, mustSync, syncToken, committed, roleChange } =
        group.takeReady()
      if (roleChange?.role === 'leader') host.note(`leads in term ${roleChange.term}`)
      this.#append(entries)
      if (entries.length > 0 || hardState !== undefined) host.save({ entries, hardState })
      for (const message of messages) host.send(message.to, message)
      if (mustSync) {
        host.afterSync(() => {
          for (const message of messagesAfterSync) host.send(message.to, message)
          group.onSynced(syncToken)
          this.#drain()
        })
      }
      for (const entry of committed) {
        host.log.decide(entry.index - 1, valueIn(entry))
        group.onApplied(entry.index)
      }
    }
  }

  /** New entries replace the log from the first one's index on. */
  #append(entries: readonly Entry[]): void {
    if (entries[0] !== undefined) this.#entries.splice(entries[0].index - 1, Infinity, ...entries)
  }
}

/** The empty entry of a new leader yields a no-op. */
function valueIn(entry: Entry): Value {
  return entryPayload(entry).toString()
}
