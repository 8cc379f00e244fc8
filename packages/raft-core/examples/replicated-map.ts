import {
  defaultRaftLimits,
  type Entry,
  EntryType,
  entryPayload,
  type LogIndex,
  MemoryLog,
  type Message,
  RaftGroup,
  type ReplicaId,
  SeededRandom,
  type Term,
} from '@cordillera/raft-core'

/** Raft's messages, and the two with which a leader confirms its term for a read. */
export type MapMessage =
  Message | { kind: 'read-request' | 'read-reply'; from: ReplicaId; to: ReplicaId; term: Term; readId: number }

type Caller = { resolve(): void; reject(error: Error): void }
type PendingRead = Caller & { index: LogIndex; term: Term; confirmedBy: ReplicaId[] }

/** One replica of a linearizable map. Its members are fixed, and it never compacts its log. */
export class ReplicatedMap {
  readonly id: ReplicaId
  readonly group: RaftGroup
  readonly #send: (message: MapMessage) => void
  readonly #log = new MemoryLog()
  readonly #values = new Map<string, string>()
  /** Keyed by index and term, because another leader may commit another entry at the same index. */
  readonly #writes = new Map<string, Caller>()
  readonly #reads = new Map<number, PendingRead>()
  #lastReadId = 0

  /** `send` may lose, reorder or duplicate a message, but must return before it delivers one. */
  constructor(id: ReplicaId, voters: ReplicaId[], send: (message: MapMessage) => void) {
    this.id = id
    this.#send = send
    this.group = new RaftGroup({
      ...defaultRaftLimits,
      replicaId: id,
      configuration: { voters, outgoing: [], learners: [] },
      log: this.#log,
      hardState: this.#log.hardState,
      appliedIndex: 0,
      random: new SeededRandom(id), // Each replica needs its own election timeouts.
    })
  }

  /** Resolves once the write is applied. Only a refused write is safe to retry. */
  async set(key: string, value: string): Promise<void> {
    const result = this.group.propose(Buffer.from(JSON.stringify([key, value])))
    if (result.kind === 'refused') throw new Error(`refused: ${result.reason}`)
    const applied = new Promise<void>((resolve, reject) => {
      this.#writes.set(`${result.index}/${result.term}`, { resolve, reject })
    })
    this.#handleReady()
    await applied
  }

  /** ReadIndex: notes the commit index, and then checks that a quorum is still in our term. */
  async get(key: string): Promise<string | undefined> {
    const { readIndex: index, term, role } = this.group
    if (index === undefined) throw new Error(`refused: ${role === 'leader' ? 'not-ready' : 'not-leader'}`)
    await new Promise<void>((resolve, reject) => {
      this.#reads.set(++this.#lastReadId, { index, term, confirmedBy: [], resolve, reject })
      this.#requestConfirmation(this.#lastReadId, term)
      this.#finishReads()
    })
    return this.#values.get(key)
  }

  /** Call every 100 ms. */
  tick(): void {
    this.group.tick()
    this.#handleReady()
    // An earlier request or its reply may have been lost.
    for (const [readId, { term }] of this.#reads) this.#requestConfirmation(readId, term)
  }

  receive(message: MapMessage): void {
    const { from, term } = message
    if (!('readId' in message)) this.group.step(message)
    else if (message.kind === 'read-request') {
      if (term === this.group.term) this.#send({ ...message, kind: 'read-reply', from: this.id, to: from })
    } else {
      // A reply counts only for its own read. After a restart, ids repeat in a later term.
      const read = this.#reads.get(message.readId)
      if (read?.term === term) read.confirmedBy.push(from)
    }
    this.#handleReady()
  }

  #handleReady(): void {
    while (this.group.hasReady()) {
      const ready = this.group.takeReady()
      this.#log.append(ready.entries, ready.hardState)
      for (const message of ready.messages) this.#send(message)
      if (ready.mustSync) {
        // With a disk, run these two lines only after the fsync, and then run this loop again.
        for (const message of ready.messagesAfterSync) this.#send(message)
        this.group.onSynced(ready.syncToken)
      }
      for (const entry of ready.committed) {
        if (entry.type === EntryType.command) this.#apply(entry)
        this.group.onApplied(entry.index)
      }
      if (ready.roleChange !== undefined) this.#failPendingCalls()
    }
    this.#finishReads()
  }

  #apply(entry: Entry): void {
    const [key, value] = JSON.parse(entryPayload(entry).toString())
    this.#values.set(key, value)
    const writeId = `${entry.index}/${entry.term}`
    this.#writes.get(writeId)?.resolve()
    this.#writes.delete(writeId)
  }

  #requestConfirmation(readId: number, term: Term): void {
    for (const to of this.group.configuration.voters) {
      if (to !== this.id) this.#send({ kind: 'read-request', from: this.id, to, term, readId })
    }
  }

  #finishReads(): void {
    for (const [readId, { index, term, confirmedBy, resolve }] of this.#reads) {
      if (this.group.appliedIndex < index || !this.group.isConfirmedByAll(confirmedBy, term)) continue
      this.#reads.delete(readId)
      resolve()
    }
  }

  /** A deposed leader cannot tell whether its successor will commit its pending writes. */
  #failPendingCalls(): void {
    for (const { reject } of this.#writes.values()) reject(new Error('outcome unknown: the leader changed'))
    for (const { reject } of this.#reads.values()) reject(new Error('refused: not-leader'))
    this.#writes.clear()
    this.#reads.clear()
  }
}
