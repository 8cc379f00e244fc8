import type { Timer } from '@cordillera/base'
import { ElectionTimer, HEARTBEAT_TICKS } from '../world/host.js'
import { ballotAbove, type Chosen, NO_OP, type Replica, type ReplicaHost, sendChosen, type Value } from './replica.js'
import {
  type Acceptor,
  advance,
  answer,
  begin,
  NEW_ACCEPTOR,
  type Proposer,
  type Reply,
  type Request,
} from './synod.js'

export type PaxosMessage =
  | ((Request | Reply) & { readonly slot: number })
  /** Carries the ballot that the acceptor has promised. */
  | { readonly kind: 'reject'; readonly slot: number; readonly ballot: number }
  | Chosen
  | { readonly kind: 'heartbeat'; readonly firstGap: number; readonly slotsUsed: number }

export type PaxosRecord = readonly [slot: number, acceptor: Acceptor]

/** Both grow with each try. */
const TIMEOUT_MS = 300
/** Several times the two round trips that a rival needs to finish. */
const BACKOFF_MS_MAX = 100

/** This node's effort to get `own` chosen in one slot. */
interface Attempt {
  readonly own: Value
  readonly tries: number
  proposer: Proposer
  /** The highest ballot that has overtaken ours, or 0. */
  rival: number
  retry: Timer
}

/**
 * A log without a leader: each slot is a separate instance of single-decree Paxos, and any node
 * proposes. Source: "Paxos Made Simple", sections 2.3 to 2.5.
 */
export class Paxos implements Replica<PaxosMessage> {
  readonly takesWrites = true
  readonly #host: ReplicaHost<PaxosMessage, PaxosRecord>
  readonly #acceptors: Map<number, Acceptor>
  readonly #attempts = new Map<number, Attempt>()
  readonly #gapTimer: ElectionTimer
  /** One more than the highest slot seen: now, and when the timer last expired. */
  #slotsUsed: number
  #slotsOverdue = 0
  #ticks = 0

  constructor(host: ReplicaHost<PaxosMessage, PaxosRecord>) {
    this.#host = host
    this.#acceptors = new Map(host.saved)
    this.#slotsUsed = Math.max(-1, ...this.#acceptors.keys()) + 1
    this.#gapTimer = new ElectionTimer(host.random)
  }

  propose(value: Value): void {
    this.#prepare(this.#slotsUsed, value)
  }

  tick(): void {
    const { log } = this.#host
    if (++this.#ticks % HEARTBEAT_TICKS === 0) {
      this.#host.broadcast({ kind: 'heartbeat', firstGap: log.firstGap, slotsUsed: this.#slotsUsed })
    }
    if (!this.#gapTimer.tick()) return
    // No peer has filled these gaps. Proposing a no-op finds the chosen value, if there is one.
    for (let slot = log.firstGap; slot < this.#slotsOverdue; slot++) {
      if (log.at(slot) === undefined && !this.#attempts.has(slot)) this.#prepare(slot, NO_OP)
    }
    this.#slotsOverdue = this.#slotsUsed
  }

  receive(from: number, message: PaxosMessage): void {
    this.#slotsUsed = Math.max(this.#slotsUsed, message.kind === 'heartbeat' ? message.slotsUsed : message.slot + 1)
    if (message.kind === 'heartbeat') sendChosen(this.#host, from, message.firstGap)
    else if (message.kind === 'chosen') this.#learn(message.slot, message.value)
    else {
      const { kind, slot, ballot } = message
      if (kind === 'prepare' || kind === 'accept') this.#answer(from, slot, message)
      if (kind === 'promise' || kind === 'accepted') this.#advance(from, slot, message)
      this.#backOffIfOvertaken(slot, ballot)
    }
  }

  #prepare(slot: number, own: Value, previous?: Attempt): void {
    const host = this.#host
    const ballot = ballotAbove(Math.max(this.#acceptors.get(slot)?.promised ?? 0, previous?.rival ?? 0), host)
    const tries = (previous?.tries ?? 0) + 1
    const retry = host.clock.after(tries * TIMEOUT_MS, () => this.#prepare(slot, own, attempt))
    const attempt: Attempt = { own, tries, proposer: begin(ballot, own), rival: 0, retry }
    this.#attempts.set(slot, attempt)
    // Our own promise saves the ballot before any peer sees it, so a restart cannot reuse it.
    const prepare = { kind: 'prepare', slot, ballot } as const
    this.receive(host.id, prepare)
    host.afterSync(() => host.broadcast(prepare))
  }

  #answer(to: number, slot: number, request: Request): void {
    const host = this.#host
    const acceptor = this.#acceptors.get(slot) ?? NEW_ACCEPTOR
    const answered = answer(acceptor, request)
    if (answered === undefined) {
      host.send(to, { kind: 'reject', slot, ballot: acceptor.promised })
      return
    }
    const [next, reply] = answered
    this.#acceptors.set(slot, next)
    host.save([slot, next])
    host.afterSync(() => host.send(to, { slot, ...reply }))
  }

  #advance(from: number, slot: number, reply: Reply): void {
    const host = this.#host
    const attempt = this.#attempts.get(slot)
    if (attempt === undefined) return
    const before = attempt.proposer.phase
    attempt.proposer = advance(attempt.proposer, from, reply, host.quorum)
    const { phase, ballot, value } = attempt.proposer
    if (phase === before) return
    const message: PaxosMessage =
      phase === 'accept' ? { kind: phase, slot, ballot, value } : { kind: 'chosen', slot, value }
    this.receive(host.id, message)
    host.broadcast(message)
  }

  /** The random wait lets the rival finish. Without it, two proposers can duel for ever (2.4). */
  #backOffIfOvertaken(slot: number, ballot: number): void {
    const { clock, random } = this.#host
    const attempt = this.#attempts.get(slot)
    if (attempt === undefined || ballot <= attempt.proposer.ballot) return
    if (attempt.rival === 0) {
      const waitMs = random.below(attempt.tries * BACKOFF_MS_MAX)
      attempt.retry.cancel()
      attempt.retry = clock.after(waitMs, () => this.#prepare(slot, attempt.own, attempt))
    }
    attempt.rival = Math.max(attempt.rival, ballot)
  }

  #learn(slot: number, value: Value): void {
    const attempt = this.#attempts.get(slot)
    attempt?.retry.cancel()
    this.#attempts.delete(slot)
    this.#host.log.decide(slot, value)
    // Another value took the slot, so ours needs a new one.
    if (attempt !== undefined && attempt.own !== value && attempt.own !== NO_OP) this.propose(attempt.own)
  }
}
