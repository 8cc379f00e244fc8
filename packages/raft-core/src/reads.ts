import { assert } from '@cordillera/base'
import { type GroupState, pushed } from './group-state.js'
import type { HeartbeatReply } from './message.js'
import { READS_WAITING_MAX } from './options.js'
import { committedIndex } from './quorum.js'
import { type Leader, peerOf } from './role.js'

/**
 * Linearizable reads with ReadIndex (thesis 6.4).
 *
 * All reads requested since the last `Ready` share a numbered round, which records the commit
 * index. Later heartbeats carry the round's number. A reply proves that the peer still followed
 * this leader after the reads arrived. Confirming a round also confirms all earlier rounds.
 *
 * A new leader may not know the true commit index, so it starts no round until it has committed an
 * entry of its own term.
 */

/** Returns the id of the queued read, or undefined if the queue is full. */
export function tryQueueRead(state: GroupState, leader: Leader): number | undefined {
  const { reads } = leader
  if (reads.waitingCount + state.outbox.reads.length >= READS_WAITING_MAX) return undefined
  const readId = state.nextReadId++
  reads.asked.push(readId)
  reads.waitingCount++
  return readId
}

export function hasReadRoundToStart(state: GroupState, leader: Leader): boolean {
  return leader.reads.asked.length > 0 && state.commitIndex >= leader.termStartIndex
}

/** Moves the queued reads into a new round, which is sent with this `Ready`. */
export function startReadRound(state: GroupState, leader: Leader): void {
  const { reads } = leader
  reads.rounds.push({ round: ++reads.round, index: state.commitIndex, readIds: reads.asked })
  reads.asked = []
  leader.readRoundDue = true
  applyConfirmedRounds(state, leader)
}

/** The round number for outgoing heartbeats, or 0 if all rounds are confirmed. */
export function pendingReadRound(leader: Leader): number {
  return leader.reads.rounds.length > 0 ? leader.reads.round : 0
}

export function onReadRoundConfirmed(state: GroupState, leader: Leader, reply: HeartbeatReply): void {
  assert(reply.readRound <= leader.reads.round, 'a peer can only confirm a read round that has started')
  const peer = peerOf(leader, reply.from)
  if (peer === undefined || reply.readRound <= peer.readRound) return
  peer.readRound = reply.readRound
  applyConfirmedRounds(state, leader)
}

export function dropReads(state: GroupState, leader: Leader): void {
  for (const { readIds } of leader.reads.rounds) reportDropped(state, readIds)
  reportDropped(state, leader.reads.asked)
}

/** Releases the reads of every round that a quorum has confirmed. */
export function applyConfirmedRounds(state: GroupState, leader: Leader): void {
  const { reads } = leader
  if (reads.rounds.length === 0) return
  const confirmed = committedIndex(state.configuration, reads.roundOf)
  while (reads.rounds.length > 0 && reads.rounds[0]!.round <= confirmed) {
    const { index, readIds } = reads.rounds.shift()!
    reads.waitingCount -= readIds.length
    for (const readId of readIds) state.outbox.reads = pushed(state.outbox.reads, { readId, index })
  }
}

function reportDropped(state: GroupState, readIds: readonly number[]): void {
  for (const readId of readIds) state.outbox.readsDropped = pushed(state.outbox.readsDropped, readId)
}
