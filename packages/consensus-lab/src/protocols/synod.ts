import type { Value } from './replica.js'

/**
 * Single-decree Paxos, also called the Synod protocol: nodes choose one value.
 * Source: Lamport, "Paxos Made Simple" (2001), section 2.2.
 *
 * A value is chosen once a majority has accepted it in one ballot. Every later ballot gets promises
 * from a majority, and the two majorities share an acceptor. That acceptor voted before it
 * promised, so it reports that vote or a later one. By induction, the ballots in between proposed
 * the same value. The highest reported vote is therefore for the chosen value.
 *
 * Both roles are pure functions, so `checks/explore.ts` can visit all their states.
 */

export interface Vote {
  readonly ballot: number
  readonly value: Value
}

export type Request =
  | { readonly kind: 'prepare'; readonly ballot: number }
  | { readonly kind: 'accept'; readonly ballot: number; readonly value: Value }

export type Reply =
  | { readonly kind: 'promise'; readonly ballot: number; readonly vote: Vote | undefined }
  | { readonly kind: 'accepted'; readonly ballot: number }

export interface Acceptor {
  readonly promised: number
  /** The last proposal that it accepted. */
  readonly vote: Vote | undefined
}

export const NEW_ACCEPTOR: Acceptor = { promised: 0, vote: undefined }

/**
 * Phases 1b and 2b. Returns undefined to refuse. The caller must make the new state durable before
 * it sends the reply.
 */
export function answer({ promised, vote }: Acceptor, request: Request): [Acceptor, Reply] | undefined {
  const { ballot } = request
  if (request.kind === 'prepare') {
    if (ballot <= promised) return undefined
    return [
      { promised: ballot, vote },
      { kind: 'promise', ballot, vote },
    ]
  }
  if (ballot < promised) return undefined
  return [
    { promised: ballot, vote: { ballot, value: request.value } },
    { kind: 'accepted', ballot },
  ]
}

/** One ballot. On entering a phase, the proposer sends the message of that name to all nodes. */
export interface Proposer {
  readonly phase: 'prepare' | 'accept' | 'chosen'
  readonly ballot: number
  /** Its own value, until a promise reports a vote. */
  readonly value: Value
  /** The ballot of the highest reported vote in this phase, or 0. */
  readonly highest: number
  /** The acceptors that have replied in this phase. */
  readonly heard: readonly number[]
}

/** Phase 1a. No ballot may ever be used twice, not even after a restart. */
export function begin(ballot: number, value: Value, phase: Proposer['phase'] = 'prepare'): Proposer {
  return { phase, ballot, value, highest: 0, heard: [] }
}

/** Phase 2a, and learning the outcome. It ignores stale and repeated replies. */
export function advance(proposer: Proposer, from: number, reply: Reply, quorum: number): Proposer {
  const { phase, ballot } = proposer
  const isAwaited = phase === (reply.kind === 'promise' ? 'prepare' : 'accept')
  if (!isAwaited || reply.ballot !== ballot || proposer.heard.includes(from)) return proposer

  let { value, highest } = proposer
  if (reply.kind === 'promise' && reply.vote !== undefined && reply.vote.ballot > highest) {
    value = reply.vote.value
    highest = reply.vote.ballot
  }
  const heard = [...proposer.heard, from]
  if (heard.length < quorum) return { phase, ballot, value, highest, heard }
  return begin(ballot, value, phase === 'prepare' ? 'accept' : 'chosen')
}
