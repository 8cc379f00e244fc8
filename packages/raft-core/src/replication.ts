import { assert, type LogIndex, NONE } from '@cordillera/base'
import type { Entry } from './entry.js'
import type { AppendReply, HeartbeatReply, SnapshotRequest } from './message.js'
import type { PeerProgress } from './progress.js'
import { committedIndex } from './quorum.js'
import { EMPTY, pushed, type RaftState } from './raft-state.js'
import { type Leader, peerOf } from './role.js'

/**
 * The leader's side of AppendEntries.
 *
 * Appends are built in `takeReady()`, so all proposals since the last call are batched. They are
 * sent while the leader's own disk syncs (thesis 10.2.1). The leader counts towards the quorum only
 * after that sync. The commit index is piggybacked on appends and heartbeats.
 */

/** Sends each peer as many appends as its window allows. */
export function sendAppends(state: RaftState, leader: Leader): void {
  const batch: SharedBatch = { from: 0, entries: EMPTY, bytes: 0 }
  for (const peer of leader.peers) while (trySendAppend(state, peer, batch));
}

/** The entries last read from the log. Peers with the same `nextIndex` share them. */
interface SharedBatch {
  from: LogIndex
  entries: readonly Entry[]
  bytes: number
}

/** Returns whether another message may follow at once. */
function trySendAppend(state: RaftState, peer: PeerProgress, batch: SharedBatch): boolean {
  const { inflightMessagesMax, inflightBytesMax } = state.options
  if (peer.state === 'snapshot') return false
  const isProbe = peer.state === 'probe'
  if (peer.paused) return false
  const from = peer.nextIndex
  const hasRoom = !peer.hasProbed && !peer.inflights.isFull(inflightMessagesMax, inflightBytesMax)
  const mayCarry = from <= state.log.lastIndex && hasRoom
  if (!mayCarry && !isProbe && !peer.forceAppend) return false

  const prevIndex = from - 1
  const prevTerm = state.log.termAt(prevIndex)
  if (prevTerm === undefined) {
    wantSnapshot(state, peer)
    return false
  }
  if (mayCarry && !readBatch(state, peer, batch, from)) return false
  const entries = mayCarry ? batch.entries : EMPTY
  peer.forceAppend = false
  state.send({
    kind: 'append-request',
    from: state.id,
    to: peer.id,
    term: state.term,
    prevIndex,
    prevTerm,
    commitIndex: state.commitIndex,
    entries,
  })
  if (isProbe) {
    peer.paused = true
    peer.hasProbed ||= mayCarry
    return false
  }
  if (entries.length === 0) return false
  peer.nextIndex = entries[entries.length - 1]!.index + 1
  peer.inflights.add(peer.nextIndex - 1, batch.bytes)
  return true
}

/** Fills `batch` with entries starting at `from`. Returns false if they must be loaded first. */
function readBatch(state: RaftState, peer: PeerProgress, batch: SharedBatch, from: LogIndex): boolean {
  if (batch.from === from) return true
  const { log, outbox } = state
  const { appendBytesMax } = state.options
  const entries = log.slice(from, log.lastIndex, appendBytesMax)
  if (entries === undefined) {
    // Loading entries to apply has priority. The peer that got the last load yields to other peers.
    if (outbox.load === undefined || (outbox.loadPeer !== NONE && outbox.loadPeer === outbox.lastLoadPeer)) {
      outbox.load = { from, to: log.handedIndex, bytesMax: appendBytesMax }
      outbox.loadPeer = peer.id
    }
    return false
  }
  assert(entries.length > 0 && entries[0]!.index === from, 'the log must return the requested entries')
  batch.from = from
  batch.entries = entries
  batch.bytes = 0
  for (let i = 0; i < entries.length; i++) batch.bytes += entries[i]!.bytes.length
  return true
}

export function onAppendReply(state: RaftState, leader: Leader, reply: AppendReply): void {
  const peer = peerOf(leader, reply.from)
  if (peer === undefined) return
  peer.recentlyActive = true
  const isFirst = noteTransferReply(leader, peer)
  if (!reply.accepted) {
    // Our entries with terms above `hintTerm` cannot match. Skipping them takes one round trip per
    // conflicting term instead of one per entry.
    const { hintIndex, hintTerm } = reply
    const hint = hintTerm > 0 ? state.log.findByTerm(hintIndex, hintTerm) : hintIndex
    if (peer.onRejected(reply.index, hint)) leader.replicationDue = true
    return
  }
  assert(reply.index <= state.log.lastIndex, 'an acknowledged index must be in the log')
  if (peer.state === 'snapshot' && state.log.termAt(reply.index) === undefined) {
    // The reply predates the snapshot, or the log has since been compacted past the snapshot.
    return
  }
  const hasAdvanced = peer.onAccepted(reply.index)
  if (peer.nextIndex <= state.log.lastIndex) leader.replicationDue = true
  if (hasAdvanced) advanceCommit(state, leader)
  if (hasAdvanced || isFirst) continueTransfer(state, leader, peer)
}

/** Asks the host to send a snapshot. Until it ends, the peer gets only heartbeats. */
export function wantSnapshot(state: RaftState, peer: PeerProgress): void {
  if (peer.state === 'snapshot') return
  peer.become('snapshot')
  state.outbox.snapshots = pushed(state.outbox.snapshots, peer.id)
}

/** Ignores a request whose log lacks acknowledged entries. It is stale, or the peer has lost them. */
export function onSnapshotRequest(state: RaftState, leader: Leader, request: SnapshotRequest): void {
  const peer = peerOf(leader, request.from)
  if (peer === undefined) return
  peer.recentlyActive = true
  if (peer.matchIndex <= request.lastIndex) wantSnapshot(state, peer)
}

export function onHeartbeatReply(state: RaftState, leader: Leader, reply: HeartbeatReply): void {
  const peer = peerOf(leader, reply.from)
  if (peer === undefined) return
  peer.recentlyActive = true
  peer.paused = false
  if (peer.state === 'probe' || peer.matchIndex < state.log.lastIndex) {
    // Appends or their replies may have been lost. Find out, even if the window is full.
    peer.forceAppend = true
    leader.replicationDue = true
  }
}

/** Only entries of the current term commit by counting replicas (paper, 5.4.2 and figure 8). */
export function advanceCommit(state: RaftState, leader: Leader): void {
  const index = committedIndex(state.configuration, leader.matchOf)
  if (index > state.commitIndex && index >= leader.termStartIndex) state.commitIndex = index
}

export function sendHeartbeats(state: RaftState, leader: Leader): void {
  leader.heartbeatDue = false
  leader.heartbeatElapsedTicks = 0
  for (const peer of leader.peers) sendHeartbeat(state, peer, false)
}

export function sendHeartbeat(state: RaftState, peer: PeerProgress, quiesce: boolean): void {
  state.send({
    kind: 'heartbeat',
    from: state.id,
    to: peer.id,
    term: state.term,
    // Beyond its match index, the peer may have entries that conflict with ours.
    commitIndex: Math.min(peer.matchIndex, state.commitIndex),
    quiesce,
  })
}

/** Returns true if this is the transfer target's first reply. */
function noteTransferReply({ transfer }: Leader, { id }: PeerProgress): boolean {
  if (transfer?.to !== id || transfer.hasReplied) return false
  transfer.hasReplied = true
  return true
}

/** Tells the transfer target to campaign once it has the whole log (thesis 3.10). */
export function continueTransfer(state: RaftState, leader: Leader, peer: PeerProgress): void {
  if (leader.transfer?.to !== peer.id || peer.matchIndex < state.log.lastIndex) return
  state.send({ kind: 'timeout-now', from: state.id, to: peer.id, term: state.term })
}
