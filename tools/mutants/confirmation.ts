import type { Mutant } from './mutant.ts'

const test = 'packages/replicas/src/reads/leadership-confirmer'
const stale = { row: '11: a deposed leader serves reads', test }
const stuck = { row: 'rule: a quiescent leader that cannot be confirmed steps down', test }
const slow = { row: 'rule: a read waits for no timer while a quorum answers', test }
const waking = { row: 'rule: a read wakes no group', test }
const unconfirmed = {
  file: 'packages/node/src/clients/confirming-sender.ts',
  find: 'if (confirmed.size === questions.size)',
  test: 'packages/simulation-tests/src/run-seed.test.ts',
  title: 'clients read nothing stale',
  profile: 'swarm',
}

export const confirmationMutants: readonly Mutant[] = [
  {
    name: 'client-trusts-a-deposed-leader',
    row: stale.row,
    put: "if (confirmed.size === questions.size || request.kind !== 'timestamps')",
    ...unconfirmed,
  },
  {
    name: 'client-trusts-a-deposed-oracle',
    row: 'rule: a client uses timestamps only if a follower has confirmed the oracle',
    put: "if (confirmed.size === questions.size || request.kind === 'timestamps')",
    ...unconfirmed,
    test: 'packages/simulation-tests/src/scenarios/confirming-clients.test.ts',
    title: 'drops the replies of a deposed',
  },
  {
    name: 'later-term-confirms',
    file: 'packages/replicas/src/reads/leadership-confirmer.ts',
    find: 'peer?.term === round.term',
    put: 'peer !== undefined && peer.term >= round.term',
    ...stale,
  },
  {
    name: 'answers-counted-without-ids',
    file: 'packages/replicas/src/reads/leadership-confirmer.ts',
    find: '!leader.core.isConfirmedByAll(agreeing, term)',
    put: 'agreeing.length < leader.core.configuration.voters.length >>> 1',
    ...stale,
  },
  {
    name: 'former-leader-confirmed',
    file: 'packages/replicas/src/reads/leadership-confirmer.ts',
    find: 'round.onEnded(isLeading)',
    put: 'round.onEnded(true)',
    ...stale,
  },
  {
    name: 'reply-confirms-later-rounds',
    file: 'packages/replicas/src/reads/replica-read-handler.ts',
    find: 'onConfirmed(readId, index)',
    put: 'onConfirmed(this.#lastReadId, index)',
    ...stale,
  },
  {
    name: 'quarantined-replica-confirms',
    file: 'packages/replicas/src/message-dispatcher.ts',
    find: 'if (replica === undefined || replica.isClosed)',
    put: 'const lost = this.#deps.registry.quarantined.get(rangeId)\nif (lost?.log) return { replicaId: lost.state.replicaId, term: lost.log.hardState.term }\nif (replica === undefined)',
    ...stale,
  },
  {
    name: 'deposed-leader-sleeps-on',
    file: 'packages/replicas/src/reads/leadership-confirmer.ts',
    find: 'peer.term > round.term',
    put: 'false',
    ...stuck,
  },
  {
    name: 'unconfirmed-leader-sleeps-on',
    file: 'packages/replicas/src/reads/leadership-confirmer.ts',
    find: '++round.ageTicks',
    put: 'round.ageTicks',
    ...stuck,
  },
  {
    name: 'silent-node-asked-first',
    file: 'packages/replicas/src/reads/leadership-confirmer.ts',
    find: 'lastDelayMs, silentMs,',
    put: 'lastDelayMs,',
    ...slow,
  },
  {
    name: 'failed-round-waits-for-a-tick',
    file: 'packages/replicas/src/reads/leadership-confirmer.ts',
    find: 'if (!round.hasAskedAll) this.#askAll(round)',
    put: '',
    ...slow,
  },
  {
    name: 'read-index-not-announced',
    file: 'packages/replicas/src/reads/replica-read-handler.ts',
    find: 'core.announceCommit()',
    put: '',
    ...slow,
  },
  {
    name: 'follower-read-wakes-followers',
    file: 'packages/replicas/src/reads/replica-read-handler.ts',
    find: ' && !core.quiescent',
    put: '',
    ...waking,
  },
]
