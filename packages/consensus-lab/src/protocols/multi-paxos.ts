import { ElectionTimer, HEARTBEAT_TICKS } from '../world/host.js'
import { ballotAbove, type Chosen, NO_OP, type Replica, type ReplicaHost, sendChosen, type Value } from './replica.js'
import type { Vote } from './synod.js'

type SlotVote = readonly [slot: number, vote: Vote]

export type MultiPaxosMessage =
  | { readonly kind: 'prepare'; readonly ballot: number; readonly firstSlot: number }
  | { readonly kind: 'promise'; readonly ballot: number; readonly votes: readonly SlotVote[] }
  | { readonly kind: 'accept'; readonly ballot: number; readonly slot: number; readonly value: Value }
  | { readonly kind: 'accepted'; readonly ballot: number; readonly slot: number }
  | { readonly kind: 'reject'; readonly ballot: number }
  | { readonly kind: 'heartbeat'; readonly ballot: number }
  | { readonly kind: 'heartbeat-reply'; readonly firstGap: number }
  | Chosen

export interface MultiPaxosRecord {
  readonly promised: number
  readonly vote?: SlotVote
}

/** The ballot of a candidate or leader is the one that the node itself has promised. */
type Role = { readonly kind: 'follower' } | Candidate | Leader

interface Candidate {
  readonly kind: 'candidate'
  readonly firstSlot: number
  readonly heard: Set<number>
  /** The highest reported vote for each slot. */
  readonly highest: Map<number, Vote>
}

interface Leader {
  readonly kind: 'leader'
  nextSlot: number
  /** The proposals that are not chosen yet. */
  readonly open: Map<number, { readonly value: Value; readonly heard: Set<number> }>
}

/**
 * Paxos with a leader. One promise covers all slots, so a write needs only phase 2.
 * Sources: "Paxos Made Simple", section 3; Chandra et al., "Paxos Made Live" (2007), section 4.2.
 *
 * Unlike in Raft, any node can win an election, because the promises bring it the values it lacks.
 */
export class MultiPaxos implements Replica<MultiPaxosMessage> {
  readonly #host: ReplicaHost<MultiPaxosMessage, MultiPaxosRecord>
  readonly #votes: Map<number, Vote>
  readonly #timer: ElectionTimer
  #promised: number
  #role: Role = { kind: 'follower' }
  #ticks = 0

  constructor(host: ReplicaHost<MultiPaxosMessage, MultiPaxosRecord>) {
    this.#host = host
    this.#promised = host.saved.at(-1)?.promised ?? 0
    this.#votes = new Map(host.saved.flatMap(({ vote }) => (vote === undefined ? [] : [vote])))
    this.#timer = new ElectionTimer(host.random)
  }

  get takesWrites(): boolean {
    return this.#role.kind === 'leader'
  }

  propose(value: Value): void {
    if (this.#role.kind !== 'leader') return
    const slot = this.#role.nextSlot++
    this.#role.open.set(slot, { value, heard: new Set() })
    const accept = { kind: 'accept', ballot: this.#promised, slot, value } as const
    this.#host.broadcast(accept)
    this.receive(this.#host.id, accept)
  }

  tick(): void {
    if (this.#role.kind === 'leader') {
      if (++this.#ticks % HEARTBEAT_TICKS === 0) this.#host.broadcast({ kind: 'heartbeat', ballot: this.#promised })
    } else if (this.#timer.tick()) this.#campaign()
  }

  receive(from: number, message: MultiPaxosMessage): void {
    if (message.kind === 'chosen') this.#host.log.decide(message.slot, message.value)
    else if (message.kind === 'heartbeat-reply') this.#catchUp(from, message.firstGap)
    else this.#receiveInBallot(from, message)
  }

  /** A lower ballot is refused, and a higher one ends this node's own. */
  #receiveInBallot(from: number, message: Extract<MultiPaxosMessage, { ballot: number }>): void {
    const host = this.#host
    const { kind, ballot } = message
    const isRequest = kind === 'prepare' || kind === 'accept' || kind === 'heartbeat'
    if (ballot < this.#promised) {
      if (isRequest) host.send(from, { kind: 'reject', ballot: this.#promised })
      return
    }
    if (isRequest || ballot > this.#promised) this.#timer.reset()
    if (ballot > this.#promised) this.#role = { kind: 'follower' }
    // Raising it without saving it is safe: the node only refuses more than it must.
    this.#promised = ballot

    const role = this.#role
    if (kind === 'prepare') this.#promise(from, ballot, message.firstSlot)
    else if (kind === 'accept') this.#accept(from, message.slot, { ballot, value: message.value })
    else if (kind === 'heartbeat') host.send(from, { kind: 'heartbeat-reply', firstGap: host.log.firstGap })
    else if (kind === 'promise' && role.kind === 'candidate') this.#onPromise(role, from, message.votes)
    else if (kind === 'accepted' && role.kind === 'leader') this.#onAccepted(role, from, message.slot)
  }

  /** Phase 1a, for all slots from the first one whose value this node does not know. */
  #campaign(): void {
    const host = this.#host
    const firstSlot = host.log.firstGap
    const prepare = { kind: 'prepare', ballot: ballotAbove(this.#promised, host), firstSlot } as const
    // Our own promise saves the ballot before any peer sees it, so a restart cannot reuse it.
    this.receive(host.id, prepare)
    host.afterSync(() => host.broadcast(prepare))
    this.#role = { kind: 'candidate', firstSlot, heard: new Set(), highest: new Map() }
  }

  /** Phase 1b. */
  #promise(to: number, ballot: number, firstSlot: number): void {
    const votes = [...this.#votes].filter(([slot]) => slot >= firstSlot)
    this.#host.save({ promised: ballot })
    this.#host.afterSync(() => this.#host.send(to, { kind: 'promise', ballot, votes }))
  }

  /** Phase 2a. A new leader proposes all reported values again, and no-ops for the gaps. */
  #onPromise({ firstSlot, heard, highest }: Candidate, from: number, votes: readonly SlotVote[]): void {
    for (const [slot, vote] of votes) if (vote.ballot > (highest.get(slot)?.ballot ?? 0)) highest.set(slot, vote)
    if (heard.add(from).size < this.#host.quorum) return
    this.#role = { kind: 'leader', nextSlot: firstSlot, open: new Map() }
    this.#host.note(`leads in ballot ${this.#promised}`)
    const lastSlot = Math.max(-1, ...highest.keys())
    for (let slot = firstSlot; slot <= lastSlot; slot++) this.propose(highest.get(slot)?.value ?? NO_OP)
  }

  /** Phase 2b. */
  #accept(to: number, slot: number, vote: Vote): void {
    const { ballot } = vote
    if (this.#votes.get(slot)?.ballot !== ballot) this.#host.save({ promised: ballot, vote: [slot, vote] })
    this.#votes.set(slot, vote)
    this.#host.afterSync(() => this.#host.send(to, { kind: 'accepted', ballot, slot }))
  }

  #onAccepted({ open }: Leader, from: number, slot: number): void {
    const proposal = open.get(slot)
    if (proposal === undefined || proposal.heard.add(from).size < this.#host.quorum) return
    open.delete(slot)
    this.#host.log.decide(slot, proposal.value)
    this.#host.broadcast({ kind: 'chosen', slot, value: proposal.value })
  }

  /** Repeats the messages that a follower may have missed. */
  #catchUp(to: number, firstGap: number): void {
    const host = this.#host
    if (this.#role.kind !== 'leader') return
    sendChosen(host, to, firstGap)
    for (const [slot, { value, heard }] of this.#role.open) {
      if (!heard.has(to)) host.send(to, { kind: 'accept', ballot: this.#promised, slot, value })
    }
  }
}
