import type { Message as RaftMessage } from '@cordillera/raft-core'
import { MultiPaxos, type MultiPaxosMessage, type MultiPaxosRecord } from '../protocols/multi-paxos.js'
import { Paxos, type PaxosMessage, type PaxosRecord } from '../protocols/paxos.js'
import { MULTI_PAXOS, PAXOS, RAFT } from '../protocols/protocols.js'
import { Raft, type RaftRecord } from '../protocols/raft.js'
import type { Protocol, ReplicaHost } from '../protocols/replica.js'
import { advance, answer } from '../protocols/synod.js'
import type { Rules } from './explore.js'
import { LAGGING_CANDIDATE, POWER_LOSS, RESTART_AFTER_PROMISE, SPLIT, type StagedFault } from './staged-faults.js'

/** A check that passes shows little unless it fails for broken code. Each bug wraps correct code. */

/** The exhaustive search must catch these. */
export const BROKEN_RULES: readonly (Rules & { readonly name: string })[] = [
  {
    name: 'Paxos: an acceptor breaks its promise',
    answer: (acceptor, request) => answer(request.kind === 'accept' ? { ...acceptor, promised: 0 } : acceptor, request),
    advance,
  },
  {
    name: 'Paxos: the last reported vote wins, not the highest',
    answer,
    advance: (proposer, from, reply, quorum) => advance({ ...proposer, highest: 0 }, from, reply, quorum),
  },
  {
    name: 'Paxos: a repeated reply counts twice',
    answer,
    advance: (proposer, _from, reply, quorum) => advance(proposer, proposer.heard.length, reply, quorum),
  },
  {
    name: 'Paxos: a reply to an older ballot counts',
    answer,
    advance: (proposer, from, reply, quorum) =>
      advance(proposer, from, { ...reply, ballot: Math.max(reply.ballot, proposer.ballot) }, quorum),
  },
]

interface BrokenProtocol extends Protocol {
  readonly original: Protocol
  /** Exposes the bug, and does the original no harm. */
  readonly fault: StagedFault
}

/** Random faults must find these too, which `npm run lab -- --hunt` checks. */
export const BROKEN_PROTOCOLS: readonly BrokenProtocol[] = [
  ...[PAXOS, MULTI_PAXOS].map(withQuorumOfTwo),
  {
    name: 'Paxos: a restart forgets promises',
    original: PAXOS,
    fault: RESTART_AFTER_PROMISE,
    start: (host: ReplicaHost<PaxosMessage, PaxosRecord>) =>
      new Paxos({
        ...host,
        saved: host.saved.map(([slot, { vote }]) => [slot, { promised: vote?.ballot ?? 0, vote }]),
      }),
  },
  {
    name: 'Multi-Paxos: a restart forgets promises',
    original: MULTI_PAXOS,
    fault: RESTART_AFTER_PROMISE,
    start: (host: ReplicaHost<MultiPaxosMessage, MultiPaxosRecord>) =>
      new MultiPaxos({ ...host, saved: host.saved.filter(({ vote }) => vote !== undefined) }),
  },
  {
    name: 'Multi-Paxos: promises report no votes',
    original: MULTI_PAXOS,
    fault: LAGGING_CANDIDATE,
    start: (host: ReplicaHost<MultiPaxosMessage, MultiPaxosRecord>) =>
      new MultiPaxos({
        ...host,
        send: (to, message) => host.send(to, message.kind === 'promise' ? { ...message, votes: [] } : message),
      }),
  },
  {
    name: 'Raft: voters do not compare logs',
    original: RAFT,
    fault: LAGGING_CANDIDATE,
    start: (host: ReplicaHost<RaftMessage, RaftRecord>) =>
      new Raft({
        ...host,
        send: (to, message) =>
          host.send(to, message.kind === 'vote-request' ? { ...message, lastTerm: Infinity } : message),
      }),
  },
  ...[PAXOS, MULTI_PAXOS, RAFT].map(withoutWaitingForSyncs),
]

function withQuorumOfTwo(original: Protocol): BrokenProtocol {
  return {
    name: `${original.name}: a quorum of 2 in 4 or 5`,
    original,
    fault: SPLIT,
    start: (host) => original.start({ ...host, quorum: 2 }),
  }
}

function withoutWaitingForSyncs(original: Protocol): BrokenProtocol {
  return {
    name: `${original.name}: replies do not wait for the sync`,
    original,
    fault: POWER_LOSS,
    start: (host) => original.start({ ...host, afterSync: (callback) => host.clock.defer(callback) }),
  }
}
