// @ts-check

const onNode = {
  file: 'packages/replicas/src/reads/multi-range-get-handler.ts',
  test: 'packages/replicas/src/reads/multi-range-get-handler',
}
const onReplica = { ...onNode, file: 'packages/replicas/src/replica.ts' }
const inRouter = {
  file: 'packages/router/src/dispatch/node-get-queues.ts',
  test: 'packages/router/src/dispatch/node-get-queues',
}
const isolation = 'rule: a lost or slow range delays no other'
const currentRange = 'rule: a get is served by the range that holds its key'

/** @type {readonly import('./mutants.mjs').Mutant[]} */
export const nodeGetsMutants = [
  {
    name: 'node-get-without-confirmation',
    row: 'rule: a read is served only by a confirmed leader (timestamp rule 5)',
    find: "return status === 'confirmed' && isServing",
    put: 'return isServing',
    ...onNode,
  },
  {
    name: 'node-get-before-the-apply',
    row: currentRange,
    find: ' && state.appliedIndex >= readIndex && ',
    put: ' && ',
    ...onNode,
  },
  {
    name: 'node-get-after-a-split',
    row: currentRange,
    find: ' && state.descriptor === descriptor',
    put: '',
    ...onNode,
  },
  {
    name: 'node-get-outside-its-range',
    row: currentRange,
    find: ' || !spanContains(descriptor, key)) return false',
    put: ') return false',
    ...onReplica,
  },
  {
    name: 'node-get-from-a-frozen-range',
    row: currentRange,
    find: ' || isFrozen(descriptor) || !spanContains(',
    put: ' || !spanContains(',
    ...onReplica,
    test: 'packages/replicas/src/merges',
    title: 'defers a get that was sent to its node',
  },
  {
    name: 'node-get-ignores-writes-in-flight',
    row: 'rule: a get waits for the writes of its key (timestamp rule 6)',
    find: 'return !this.#writes.isWriting(key)',
    put: 'return true',
    ...onReplica,
    test: 'packages/replicas/src/reads/ordered-gets',
  },
  {
    name: 'node-get-is-not-noted',
    row: 'rule: a write that a get has missed takes a new timestamp (timestamp rule 7)',
    find: '    this.#writes.onGet(key)\n',
    put: '',
    ...onReplica,
    test: 'packages/replicas/src/piggybacked-timestamps',
  },
  {
    name: 'node-get-ignores-intents',
    row: 'rule: a get finds an intent or its value',
    find: 'if (transactions.hasIntents && isChanging(transactions, [key])) return DEFERRED',
    put: '',
    ...onNode,
  },
  {
    name: 'node-get-ignores-expiry',
    row: 'rule: only a read at a timestamp finds a value expired',
    find: ' && value?.expiresAt === undefined',
    put: '',
    ...onNode,
  },
  {
    name: 'node-get-waits-for-a-lost-range',
    row: isolation,
    find: 'if (!call.hasConfirmedRange) return',
    put: 'if (call.rounds > 0) return',
    ...onNode,
  },
  {
    name: 'lost-range-blocks-its-node-queue',
    row: isolation,
    find: 'limits.requestsInFlightMax, Number.POSITIVE_INFINITY)',
    put: 'limits.requestsInFlightMax, 0)',
    ...inRouter,
  },
  {
    name: 'node-get-waits-for-a-slow-quorum',
    row: isolation,
    find: 'range.expectedMs < fastestMs + STRAGGLER_MS',
    put: 'true',
    ...onNode,
  },
  {
    name: 'node-get-of-a-lost-range-keeps-its-request',
    row: isolation,
    find: 'nowMs >= call.overdueAtMs',
    put: 'false',
    ...onNode,
  },
  {
    name: 'overtaken-gets-keep-their-slots',
    row: isolation,
    find: 'Math.min(inFlight, queue.lastSent - queue.newestReplied)',
    put: 'inFlight',
    ...inRouter,
  },
  {
    name: 'admission-misses-deferred-gets',
    row: isolation,
    find: 'batch.routes[row]!.deferredAtMs = nowMs',
    put: '',
    ...inRouter,
  },
]
