import type { Mutant } from './mutant.ts'

const onNode = {
  file: 'packages/replicas/src/reads/multi-range-get-handler.ts',
  test: 'packages/replicas/src/reads/multi-range-get-handler',
}
const onReplica = { ...onNode, file: 'packages/replicas/src/replica-request-handler.ts' }
const inRouter = {
  file: 'packages/router/src/dispatch/node-get-queues.ts',
  test: 'packages/router/src/dispatch/node-get-queues',
}
const isolation = 'rule: a lost or slow range delays no other'
const currentRange = 'rule: a get is served by the range that holds its key'

export const multiRangeGetMutants: readonly Mutant[] = [
  {
    name: 'multi-range-get-without-confirmation',
    row: 'rule: a read is served only by a confirmed leader (timestamp rule 5)',
    find: "return status === 'confirmed' && isServing",
    put: 'return isServing',
    ...onNode,
  },
  {
    name: 'multi-range-get-before-the-apply',
    row: currentRange,
    find: ' && state.appliedIndex >= readIndex && ',
    put: ' && ',
    ...onNode,
  },
  {
    name: 'multi-range-get-after-a-split',
    row: currentRange,
    find: ' && state.descriptor === descriptor',
    put: '',
    ...onNode,
  },
  {
    name: 'multi-range-get-outside-its-range',
    row: currentRange,
    find: ' || !spanContains(descriptor, key))',
    put: ')',
    ...onReplica,
  },
  {
    name: 'multi-range-get-from-a-frozen-range',
    row: currentRange,
    find: ' || isFrozen(descriptor) || !spanContains(',
    put: ' || !spanContains(',
    ...onReplica,
    test: 'packages/replicas/src/merges',
    title: 'defers a get that was sent to its node',
  },
  {
    name: 'multi-range-get-ignores-writes-in-flight',
    row: 'rule: a get waits for the writes of its key (timestamp rule 6)',
    find: 'return !this.#proposer.isWriting(key)',
    put: 'return true',
    ...onReplica,
    test: 'packages/replicas/src/reads/ordered-gets',
  },
  {
    name: 'multi-range-get-is-not-noted',
    row: 'rule: a write that a get has missed takes a new timestamp (timestamp rule 7)',
    find: '    this.#proposer.onGet(key)\n',
    put: '',
    ...onReplica,
    test: 'packages/replicas/src/piggybacked-timestamps',
  },
  {
    name: 'multi-range-get-ignores-intents',
    row: 'rule: a get finds an intent or its value',
    find: 'if (transactions.hasIntents && isChanging(transactions, [key])) return DEFERRED',
    put: '',
    ...onNode,
  },
  {
    name: 'multi-range-get-ignores-expiry',
    row: 'rule: only a read at a timestamp finds a value expired',
    find: ' && value?.expiresAt === undefined',
    put: '',
    ...onNode,
  },
  {
    name: 'multi-range-get-waits-for-a-lost-range',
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
    name: 'multi-range-get-waits-for-a-slow-quorum',
    row: isolation,
    find: 'range.expectedMs < fastestMs + STRAGGLER_MS',
    put: 'true',
    ...onNode,
  },
  {
    name: 'multi-range-get-of-a-lost-range-keeps-its-request',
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
