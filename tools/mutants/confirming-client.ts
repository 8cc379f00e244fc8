import type { Mutant } from './mutant.ts'

const file = 'packages/node/src/clients/confirming-sender.ts'
const test = 'packages/node/src/clients/confirming-sender'
const scenario = 'packages/simulation-tests/src/scenarios/confirming-clients'
const stale = { row: '11: a deposed leader serves reads', file, test }
const slow = { row: 'rule: a slow, dead or removed follower costs a client one short delay', file, test }
const useless = { row: 'rule: a client asks a follower only if that saves time', file, test }

export const confirmingClientMutants: readonly Mutant[] = [
  {
    name: 'client-does-not-wait-for-the-follower',
    find: 'if (awaited.size === 0) return end()',
    put: 'if (awaited.size > 0) return onReply(reply)\n      if (awaited.size === 0) return end()',
    ...stale,
  },
  {
    name: 'client-accepts-a-later-term',
    find: 'answer.term === expected?.term',
    put: 'answer.term >= (expected?.term ?? Infinity)',
    ...stale,
  },
  {
    name: 'client-checks-another-term-than-it-named',
    find: 'answer.term === expected?.term',
    put: 'answer.term === this.#expected.get(follower)?.term',
    ...stale,
  },
  {
    name: 'client-accepts-another-replica',
    find: 'answer?.replicaId === follower.replicaId',
    put: 'answer !== undefined && answer.replicaId > 0',
    ...stale,
  },
  {
    name: 'client-joins-a-sent-question',
    find: 'const rangeIds = asked.map(({ rangeId }) => rangeId)\n        this.#askTerms(node, rangeIds, (answers) => {',
    put: 'const rangeIds = asked.map(({ rangeId }) => rangeId)\n        this.#unsent.set(node, asked)\n        this.#askTerms(node, rangeIds, (answers) => {\n          this.#unsent.delete(node)\n          answers &&= asked.map(({ rangeId }) => answers[rangeIds.indexOf(rangeId)])',
    ...stale,
    title: 'left before its read began',
  },
  {
    name: 'client-confirms-one-range-for-all',
    find: 'confirmed.size === questions.size',
    put: 'confirmed.size > 0',
    ...stale,
  },
  {
    name: 'client-confirms-gets-by-their-first-range',
    find: 'confirmed.has(request.rangeIds[row]!)',
    put: 'confirmed.has(request.rangeId)',
    ...stale,
  },
  {
    name: 'client-takes-silence-for-a-confirmation',
    find: 'confirmed.size === questions.size',
    put: 'confirmed.size + awaited.size === questions.size',
    ...stale,
    test: scenario,
    title: 'are silent',
  },
  {
    name: 'client-ignores-the-term-of-the-oracle',
    find: 'if (isAsExpected) confirmed.add',
    put: "if (isAsExpected || request.kind === 'timestamps') confirmed.add",
    ...stale,
    test: scenario,
    title: 'drops the replies',
  },
  {
    name: 'client-repeats-confirmed-gets',
    find: 'confirmed.size > 0 && request.kind',
    put: 'confirmed.size < 0 && request.kind',
    ...slow,
  },
  {
    name: 'client-keeps-asking-a-slow-follower',
    find: 'for (const { follower } of awaited) this.#avoid(follower.nodeId)',
    put: '',
    ...slow,
  },
  {
    name: 'client-keeps-asking-a-lost-follower',
    find: 'if (answer === undefined) this.#avoid(follower.nodeId)',
    put: 'if (answer === undefined) {}',
    ...slow,
  },
  {
    name: 'client-keeps-the-descriptor-of-a-removed-follower',
    find: 'else this.#deps.onMoved(rangeId)',
    put: '',
    ...slow,
  },
  {
    name: 'client-accepts-a-late-probe',
    find: ' || clock.now() - sentAtMs > limitMs',
    put: '',
    ...slow,
  },
  {
    name: 'client-asks-one-of-five-voters',
    find: '.length <= 3',
    put: '.length <= 5',
    ...useless,
  },
  {
    name: 'client-ignores-an-incoming-voter',
    find: " || type === 'incoming'",
    put: '',
    ...useless,
  },
  {
    name: 'client-asks-beside-a-busy-leader',
    find: ' || this.#deps.links.lagMsOf(leader) >= REQUEST_GAP_MS',
    put: '',
    ...useless,
  },
  {
    name: 'client-asks-for-too-many-terms',
    find: 'questions.splice(0, CLIENT_KEYS_MAX)',
    put: 'questions.splice(0)',
    row: 'rule: a client stays within the limits of a request',
    file,
    test,
  },
  {
    name: 'terms-without-a-login',
    find: '    login.requireUser()\n  } catch',
    put: "    if (request.kind !== 'terms') login.requireUser()\n  } catch",
    row: 'rule: every request of a client needs a valid login',
    file: 'packages/node/src/clients/client-permissions.ts',
    test: scenario,
    title: 'only a valid login',
  },
  {
    name: 'terms-not-charged',
    find: ' + ITEM_BYTES * request.rangeIds.length',
    put: '',
    row: "rule: a client's requests count against the budget",
    file: 'packages/rpc/src/client-costs.ts',
    test: 'packages/rpc/src/client-handlers',
    title: 'each range in a request',
  },
  {
    name: 'snapshot-of-a-client-trusted',
    find: '{ isFromClient: true, ...request }',
    put: 'request',
    row: 'rule: a client that lies misleads only itself',
    file: 'packages/node/src/clients/client-request-handler.ts',
    test: scenario,
    title: 'from the future',
  },
]
