import type { NodeId } from '@cordillera/base'
import {
  type LeaderSearchStep,
  type LeaderTracker,
  type RangeReply,
  type RefusedReply,
  stepAfterRefusal,
} from '@cordillera/rpc'

/** How a request ended. A `lost` request got no reply, but may have arrived. */
export type RequestOutcome = RangeReply | { readonly kind: 'lost' } | { readonly kind: 'not-sent' }

export interface RequestAttempt {
  readonly kind: 'write' | 'read' | 'scan' | 'outcome'
  /** Operations in the request. */
  readonly count: number
  readonly node: NodeId
  readonly leader: Pick<LeaderTracker, 'mayFollow'>
  /** An earlier attempt of this write may have been proposed. */
  readonly mayBeProposed: boolean
  /** A newer descriptor has been learned since the request was built. */
  readonly isRouteStale: boolean
}

export interface RouteDecision {
  /** `may-be-proposed` is a retry, after which a timeout means an unknown outcome. */
  readonly operations: 'answer' | 'expired' | 'denied' | 'disk-full' | 'unreadable' | 'may-be-proposed' | 'retry'
  readonly next: LeaderSearchStep
}

const ANSWER: RouteDecision = { operations: 'answer', next: 'settle' }

/**
 * Decides what happens to a request's operations, and which node to ask next.
 *
 * A write may have been proposed unless it was refused or never sent, and no later attempt changes
 * that. Its sequence number makes a retry safe, but without an answer its outcome is unknown.
 */
export function decideNext(outcome: RequestOutcome, attempt: RequestAttempt): RouteDecision {
  if (isAnswer(outcome, attempt)) return ANSWER
  if (outcome.kind === 'refused') return decideAfterRefusal(outcome, attempt)
  const mayBeProposed = attempt.kind === 'write' && outcome.kind !== 'not-sent'
  return { operations: mayBeProposed ? 'may-be-proposed' : 'retry', next: 'rotate' }
}

function decideAfterRefusal(refusal: RefusedReply, attempt: RequestAttempt): RouteDecision {
  const { reason } = refusal
  if (reason === 'snapshot-expired') return { operations: 'expired', next: 'settle' }
  // Any node checks permissions, so this says nothing about the leader.
  if (reason === 'forbidden' || reason === 'unauthenticated') return { operations: 'denied', next: 'keep' }
  // Only steps before a commit are refused. The coordinator aborts, even if a copy was proposed.
  if (reason === 'memory-full') return { operations: 'denied', next: 'keep' }
  if (reason === 'value-too-large' || reason === 'internal') return { operations: 'denied', next: 'keep' }
  // Only a restart brings the replica back, so a retry could not learn a write's outcome either.
  if (reason === 'failed') return { operations: 'denied', next: 'keep' }
  if (reason === 'damaged' || reason === 'unreadable' || reason === 'disk-full') {
    // These errors promise that nothing was written.
    if (attempt.mayBeProposed) return { operations: 'retry', next: 'stay' }
    return { operations: reason === 'disk-full' ? reason : 'unreadable', next: 'settle' }
  }
  // The read has paused by itself. The range's writes need not wait for it.
  if (reason === 'overloaded' && attempt.kind !== 'write') return { operations: 'retry', next: 'keep' }
  const next = stepAfterRefusal(refusal, attempt.node, attempt.leader)
  // A mismatch that brought newer descriptors is progress, and needs no backoff.
  const isProgress = next === 'stay' && reason === 'epoch-mismatch' && attempt.isRouteStale
  return { operations: 'retry', next: isProgress ? 'keep' : next }
}

function isAnswer(reply: RequestOutcome, attempt: RequestAttempt): boolean {
  switch (reply.kind) {
    case 'written':
      return attempt.kind === 'write' && reply.outcomes.length === attempt.count
    case 'values': // If the values are large, the reply covers only the first keys.
      return attempt.kind === 'read' && reply.values.length > 0 && reply.values.length <= attempt.count
    case 'scanned':
      return attempt.kind === 'scan' && !(reply.more && reply.entries.length === 0)
    case 'decided':
      return attempt.kind === 'outcome'
    default:
      return false
  }
}

/**
 * True if the router must look the range up: the node is unreachable, does not have the range, or
 * reports a mismatch without a descriptor that replaces the cached one. The last happens when the
 * range was merged away and its keys were split off again.
 */
export function isLost(outcome: RequestOutcome, isRouteStale: boolean): boolean {
  if (outcome.kind !== 'refused') return outcome.kind === 'not-sent'
  return outcome.reason === 'no-range' || (outcome.reason === 'epoch-mismatch' && !isRouteStale)
}
