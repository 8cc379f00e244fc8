import { Buffer } from 'node:buffer'
import { CordilleraError, MemoryBudget, silentLogger } from '@cordillera/base'
import {
  attachedRows,
  type Call,
  type Compare,
  CompareResult,
  CompareTarget,
  EtcdGateway,
  encode,
  etcdBudgetOf,
  type KeyValue,
  leaseRow,
  type PutRequest,
  type RangeRequest,
  RangeResponse,
  type RequestOp,
  SortOrder,
  SortTarget,
  storedKey,
  type TxnRequest,
  toEtcdError,
} from '@cordillera/etcd'
import { Authenticator, ETCD_KEYSPACE, ETCD_SPANS, Login, spanContains } from '@cordillera/ranges'
import { expect, it, vi } from 'vitest'
import { loginWith } from '../testing/etcd-fixture.js'
import { WatchFixture } from '../testing/watch-fixture.js'

const bytes = (text: string) => Buffer.from(text, 'latin1')
/** `a-c` is the range from `a` to `c`. */
const keys = (text: string) => ({ key: bytes(text.split('-')[0]!), rangeEnd: bytes(text.split('-')[1] ?? '') })
const shown = (kvs: readonly KeyValue[]) => kvs.map((kv) => `${Buffer.from(kv.key)}=${Buffer.from(kv.value)}`).join(' ')

const NO_FILTERS = { minModRevision: 0, maxModRevision: 0, minCreateRevision: 0, maxCreateRevision: 0 }
const NO_FLAGS = { serializable: false, keysOnly: false, countOnly: false }
const get = (range: string, options: Partial<RangeRequest> = {}) => ({
  requestRange: {
    ...keys(range),
    limit: 0,
    revision: 0,
    sortOrder: 0,
    sortTarget: 0,
    ...NO_FLAGS,
    ...NO_FILTERS,
    ...options,
  },
})
const PLAIN_PUT = { lease: 0n, prevKv: false, ignoreValue: false, ignoreLease: false }
const put = (key: string, value = '', options: Partial<PutRequest> = {}) => ({
  requestPut: { key: bytes(key), value: bytes(value), ...PLAIN_PUT, ...options },
})
const del = (range: string) => ({ requestDeleteRange: { ...keys(range), prevKv: true } })
const nested = (request: Partial<TxnRequest>) => ({ requestTxn: { compare: [], success: [], failure: [], ...request } })
const modIs = (range: string, modRevision: number): Compare => ({
  ...keys(range),
  result: CompareResult.EQUAL,
  target: CompareTarget.MOD,
  modRevision,
})

/** Three gateways. The keys from `m` on are in a range of their own. */
async function start(options: { segmentBytes?: number } = {}) {
  const world = await WatchFixture.start(options, { watchHistoryMs: 60_000 })
  const key = storedKey(bytes('m'))
  const { rangeId } = world.cluster.machines[0]!.replicas.find(({ descriptor }) =>
    spanContains(descriptor, key),
  )!.descriptor
  await world.operate({ kind: 'split', rangeId, key })
  const budget = etcdBudgetOf(new MemoryBudget(world.cluster.clock, 1 << 20))
  const kvs = world.cluster
    .nodes()
    .map((node) => new EtcdGateway({ node, clock: world.cluster.clock, logger: silentLogger, budget }).kv)
  const kv = kvs[0]!
  const overrides: Partial<Call> = {}
  const call = (): Call => ({
    login: undefined,
    deadlineMs: world.deadlineMs,
    pageDeadlineMs: () => world.deadlineMs,
    withMemory: (read) => read(() => {}),
    ...overrides,
  })
  const settle = <T>(answer: Promise<T>) => world.settle(answer).catch((error) => Promise.reject(toEtcdError(error)))
  const txn = (request: Partial<TxnRequest>) => settle(kv.txn(nested(request).requestTxn, call()))
  return {
    world,
    kvs,
    budget,
    call,
    txn,
    callWith: (options: Partial<Call>) => Object.assign(overrides, options),
    write: async (...success: RequestOp[]) => (await txn({ success })).header.revision,
    range: (range: string, options: Partial<RangeRequest> = {}, via = kv) =>
      settle(via.range(get(range, options).requestRange, call())),
    compact: (revision: number) => settle(kv.compact({ revision, physical: true }, call())),
    grant: (id: bigint) =>
      settle(
        world.node.router.transactions.write(
          [{ kind: 'put', key: leaseRow(id), value: bytes('60') }],
          world.deadlineMs,
        ),
      ),
    attached: (id: bigint) => settle(world.node.router.count({ ...attachedRows(id), at: 0 }, () => world.deadlineMs)),
  }
}

it('sorts, filters and limits a range, and counts all of it', async () => {
  const { write, range } = await start()
  await write(put('x', '0'))
  const second = await write(put('a', '2'), put('n', '3'))
  await write(put('x', '1'))
  const cases: [Partial<RangeRequest>, string, boolean][] = [
    [{ limit: 1 }, 'a=2', true],
    [{ limit: 3, keysOnly: true }, 'a= n= x=', false],
    [{ limit: 1, countOnly: true }, '', false],
    [{ limit: 1, sortOrder: SortOrder.DESCEND }, 'x=1', true],
    [{ limit: 1, sortTarget: SortTarget.CREATE }, 'x=1', true],
    [{ sortTarget: SortTarget.VALUE, sortOrder: SortOrder.DESCEND, keysOnly: true }, 'n= a= x=', false],
    [{ limit: 2, maxModRevision: second }, 'a=2 n=3', false],
    [{ revision: second }, 'a=2 n=3 x=0', false],
  ]
  for (const [options, expected, more] of cases) {
    const answer = await range('a-\0', options)
    expect([shown(answer.kvs), answer.more, answer.count]).toEqual([expected, more, 3])
  }
  expect((await range('z-a')).count).toBe(0)
})

it('lists in linear time, even if the pages go to all gateways in turn', async () => {
  const { world, kvs, write, range } = await start()
  const revision = await write(...Array.from({ length: 120 }, (_, i) => put(`k${100 + i}`)))
  const spies = world.cluster.nodes().map(({ router }) => vi.spyOn(router, 'count'))
  for (let i = 0; i < 120; i += 2)
    expect((await range(`k${100 + i}-z`, { limit: 2, revision }, kvs[i % 3])).count).toBe(120 - i)
  const counts = await Promise.all(spies.flatMap(({ mock }) => mock.results.map(({ value }) => value)))
  expect(counts.reduce((sum, count) => sum + count)).toBeLessThan(2 * kvs.length * 120)
})

it('puts to one key and compares revisions without reading it', async () => {
  const { world, kvs, call, txn, range } = await start()
  const reads = vi.spyOn(world.node.router, 'getAt')
  const puts = await world.settle(
    Promise.all(Array.from({ length: 30 }, (_, i) => kvs[i % 3]!.put(put('a').requestPut, call()))),
  )
  const revisions = puts.map(({ header }) => header.revision)
  const update = {
    compare: [modIs('a', Math.max(...revisions)), modIs('x', 0)],
    success: [put('a', 'new')],
    failure: [get('a')],
  }
  expect((await txn(update)).succeeded).toBe(true)
  expect(reads.mock.calls.map(([key]) => key)).not.toContain(storedKey(bytes('a')))
  expect(shown((await txn(update)).responses[0]!.responseRange!.kvs)).toBe('a=new')
  expect((await range('a')).kvs).toMatchObject([{ version: 31, createRevision: Math.min(...revisions) }])
})

it('shows a branch its own earlier writes, but compares with the state before them', async () => {
  const { write, txn } = await start()
  await write(put('a', '1'), put('n', '2'))
  const inner = nested({ compare: [modIs('x', 0)], success: [get('a-z')] })
  const { header, responses } = await txn({ success: [get('a-z'), put('x', '3'), del('a'), inner, del('a-o')] })
  expect(shown(responses[0]!.responseRange!.kvs)).toBe('a=1 n=2')
  const { kvs } = responses[3]!.responseTxn!.responses[0]!.responseRange!
  expect(shown(kvs)).toBe('n=2 x=3')
  expect(kvs[1]).toMatchObject({ createRevision: header.revision, modRevision: header.revision })
  expect(shown(responses[4]!.responseDeleteRange!.prevKvs)).toBe('n=2')
})

it('shows each concurrent waiter of a lock all earlier waiters', async () => {
  const { world, kvs, call } = await start()
  const join = (i: number) => kvs[i % 3]!.txn(nested({ success: [put(`q${i}`), get('q-r')] }).requestTxn, call())
  const answers = await world.settle(Promise.all([0, 1, 2, 3, 4, 5].map(join)))
  answers.sort((a, b) => a.header.revision - b.header.revision)
  expect(answers.map(({ responses }) => responses[1]!.responseRange!.count)).toEqual([1, 2, 3, 4, 5, 6])
})

it('keeps the index of a lease in step with its keys', async () => {
  const { write, range, grant, attached } = await start()
  await expect(write(put('a', '', { lease: -1n }))).rejects.toThrow('lease not found')
  await grant(-1n)
  await grant(2n)
  await write(...['a', 'b', 'c', 'x'].map((key) => put(key, 'old', { lease: -1n })))
  await write(put('a'))
  await write(put('b', '', { lease: 2n, ignoreValue: true }), put('c', 'new', { ignoreLease: true }), del('x-z'))
  const { kvs } = await range('a-z')
  expect([shown(kvs), ...kvs.map(({ lease }) => lease)]).toEqual(['a= b=old c=new', 0n, 2n, -1n])
  expect([await attached(-1n), await attached(2n)]).toEqual([1, 1])
})

it('puts to one key with an unchanged lease without conflicts', async () => {
  const { world, kvs, call, write, range, grant } = await start()
  const op = put('a', '', { lease: 1n })
  await grant(1n)
  await write(op)
  const commits = vi.spyOn(world.node.router.transactions, 'commit')
  await world.settle(Promise.all(Array.from({ length: 30 }, () => kvs[0]!.put(op.requestPut, call()))))
  expect(commits).not.toHaveBeenCalled()
  expect((await range('a')).kvs).toMatchObject([{ version: 31, lease: 1n }])
})

it('refuses invalid transactions, even in the branch that does not run', async () => {
  const { txn, write } = await start()
  const cases: [RequestOp[], string][] = [
    [[put('')], 'key is not provided'],
    [[put('k'.repeat(4_097))], 'the limit is 4096'],
    [[put('a', 'v', { ignoreValue: true })], 'value is provided'],
    [[put('a'), nested({ failure: [put('a')] })], 'duplicate key'],
    [[put('b'), del('a-\0')], 'duplicate key'],
    [[{ ...put('a'), ...del('b') }], 'several requests'],
    [[get('a', { sortTarget: 5 })], 'invalid sort option'],
    [[nested({ success: Array(128).fill(get('a')) })], 'too many operations'],
    [Array(64).fill(nested({ success: Array(64).fill(get('a')) })), 'too many operations'],
  ]
  for (const [failure, text] of cases) await expect(txn({ failure })).rejects.toThrow(text)
  await write(nested({ success: [put('a')], failure: [put('a')] }))
})

it('keeps old revisions from the first request on, until they are compacted or too old', async () => {
  const { world, kvs, write, range, compact } = await start()
  const holders = () => world.cluster.nodes().filter(({ snapshots }) => snapshots.size > 0).length
  await world.pass(5_000)
  expect(holders()).toBe(0)
  const [first, second] = [await write(put('a', '1')), await write(put('a', '2')), await write(put('a', '3'))]
  await world.pass(30_000)
  expect(holders()).toBe(3)
  expect((await range('a', { revision: 1 })).count).toBe(0)
  expect(shown((await range('a', { revision: first })).kvs)).toBe('a=1')
  await expect(compact(2 ** 63)).rejects.toThrow('future revision')
  await compact(second)
  await expect(compact(second)).rejects.toThrow('compacted')
  await expect(range('a', { revision: second - 1 }, kvs[1])).rejects.toThrow('compacted')
  expect(shown((await range('a', { revision: second })).kvs)).toBe('a=2')
  await world.pass(60_000)
  await expect(write(put('b'), get('a', { revision: second }))).rejects.toThrow('compacted')
  expect((await range('b')).count).toBe(0)
})

it('checks the grants of every branch, and of the keys that share a lease', async () => {
  const { world, callWith, write, txn, range, compact, grant } = await start()
  await grant(1n)
  await write(put('x', '', { lease: 1n }))
  const authenticator = new Authenticator({ clock: world.cluster.clock, logger: silentLogger, hashToken: String })
  const tokens = [{ hash: 't', createdMs: 0, expiresMs: Number.MAX_SAFE_INTEGER }]
  const grants = [
    { access: 'write', keyspace: ETCD_KEYSPACE, prefix: 'a' },
    { access: 'read', keyspace: ETCD_KEYSPACE, prefix: 'b' },
  ] as const
  authenticator.load({ users: [{ name: 'u', roles: ['r'], tokens }], roles: [{ name: 'r', grants }] })
  callWith({ login: new Login(authenticator, { address: '', authorization: 'Bearer t', certificate: undefined }) })
  const revision = await write(put('a'), get('a-c'))
  for (const op of [put('b'), del('a-c'), get('a-d'), nested({ compare: [modIs('x', 0)] })]) {
    await expect(txn({ failure: [op] })).rejects.toThrow('permission denied')
  }
  await expect(range('a-\0', { countOnly: true })).rejects.toThrow('permission denied')
  await expect(write(put('a', '', { lease: 1n }))).rejects.toThrow('permission denied')
  await expect(compact(revision)).rejects.toThrow('permission denied')
})

it('refuses a response beyond the memory budget, but never calls a committed write refused', async () => {
  const { callWith, write, range } = await start()
  await write(put('a', 'v'.repeat(10_000)))
  callWith({
    withMemory: (read) =>
      read((size) => {
        if (size > 5_000) throw new CordilleraError('OVERLOADED')
      }),
  })
  await expect(range('a-z')).rejects.toThrow('too many requests')
  await expect(write(del('a-z'))).rejects.toThrow('too many requests')
  await expect(write(put('b'), get('a'))).rejects.toThrow('timed out')
  expect(shown((await range('a-z', { keysOnly: true })).kvs)).toBe('a= b=')
})

it('tells admission how much time a call has left', async () => {
  const { world, kvs, call } = await start()
  const tryAdmit = vi.spyOn(world.node.router.admission, 'tryAdmit')
  const within = (timeoutMs: number): Call => ({ ...call(), deadlineMs: world.cluster.clock.now() + timeoutMs })
  await world.settle(kvs[0]!.put(put('a').requestPut!, within(3_000)))
  await world.settle(kvs[0]!.range(get('a').requestRange!, within(700)))
  expect(tryAdmit.mock.calls.map(([, , timeoutMs]) => timeoutMs)).toEqual([expect.closeTo(3_000), expect.closeTo(700)])
})

it('refuses only lists while scans are overloaded, also inside a Txn', async () => {
  const { world, write, txn, range } = await start()
  vi.spyOn(world.node.router.admission, 'tryAdmit').mockImplementation((keys) =>
    [...keys].some((item) => typeof item !== 'string') ? new CordilleraError('OVERLOADED') : undefined,
  )
  await expect(range('a-z')).rejects.toThrow('too many requests')
  await expect(txn({ success: [get('a-z')] })).rejects.toThrow('too many requests')
  await expect(txn({ success: [get('a')], failure: [get('b'), get('a-z')] })).rejects.toThrow('too many requests')
  await expect(txn({ compare: [modIs('a-z', 0)] })).rejects.toThrow('too many requests')
  const revision = await write(put('a', '1'))
  expect(shown((await range('a')).kvs)).toBe('a=1')
  expect((await txn({ compare: [modIs('a', revision)], success: [get('a')] })).succeeded).toBe(true)
})

it.each([
  ['before', [put('b'), del('a')]],
  ['after', [put('b'), get('a')]],
])('waits for memory %s its commit, and writes once', async (_, operations) => {
  const { world, budget, kvs, call, write, range } = await start()
  await write(put('a', 'v'.repeat(10_000)))
  const [other, own] = [budget.answers.open(undefined), budget.answers.open(undefined)]
  other.charge(1 << 20)
  const withMemory: Call['withMemory'] = (read) => own.holdGrowing(world.deadlineMs, read)
  const answer = kvs[0]!.txn(nested({ success: operations }).requestTxn, { ...call(), withMemory })
  await world.until(() => budget.answers.stats.delayed === 1)
  other.close()
  expect((await world.settle(answer)).responses).toHaveLength(2)
  expect((await range('b')).kvs).toMatchObject([{ version: 1 }])
})

it('answers 256 concurrent transactions of 64 gets', async () => {
  const { world, kvs, call } = await start()
  const request = { compare: [], success: Array.from({ length: 64 }, (_, i) => get(`k${i}`)), failure: [] }
  const answers = await world.settle(Promise.all(Array.from({ length: 256 }, () => kvs[0]!.txn(request, call()))))
  expect(answers.filter(({ responses }) => responses.length === 64)).toHaveLength(256)
})

it('holds no admission while a read waits for memory', async () => {
  const { world, budget, kvs, call, write } = await start()
  await write(put('a'))
  const admitted = vi.spyOn(world.node.router.admission, 'during')
  const other = budget.answers.open(undefined)
  other.charge(1 << 20)
  const withMemory: Call['withMemory'] = (read) => budget.answers.open(undefined).holdGrowing(world.deadlineMs, read)
  const range = kvs[0]!.range(get('a').requestRange, { ...call(), withMemory })
  const txn = kvs[0]!.txn(nested({ success: [get('a')] }).requestTxn, { ...call(), withMemory })
  await world.until(() => budget.answers.stats.delayed === 2)
  expect(admitted.mock.settledResults.map(({ type }) => type)).toEqual(['rejected', 'rejected'])
  other.close()
  await world.settle(Promise.all([range, txn]))
})

/** Makes every list large. Three values fill more than a page. */
async function startWithLargeLists() {
  const etcd = await start({ segmentBytes: 4 << 20 })
  const revisions: number[] = []
  for (const key of 'xbnac') revisions.push(await etcd.write(put(key, key.repeat(600_000))))
  const snapshots = etcd.world.node.snapshots
  const [opened, closed] = [vi.spyOn(snapshots, 'open'), vi.spyOn(snapshots, 'close')]
  const at = revisions.at(-1)!
  const holds = () =>
    opened.mock.calls.filter(([version, , , spans]) => version === at && spans === ETCD_SPANS).length -
    closed.mock.calls.filter(([version, , spans]) => version === at && spans === ETCD_SPANS).length
  etcd.callWith({ listBytesMax: 100 })
  return { ...etcd, revisions, at, holds }
}

it('sends a large list in pages that add up to the whole answer', async () => {
  const { world, callWith, range, revisions } = await startWithLargeLists()
  const cases: Partial<RangeRequest>[] = [
    {},
    { limit: 3 },
    { limit: 5 },
    { limit: 1, keysOnly: true },
    { limit: 4, sortOrder: SortOrder.DESCEND },
    { limit: 2, maxModRevision: revisions[2]! },
    { minCreateRevision: revisions[3]! },
    { revision: revisions[1]! },
  ]
  const brief = (kvs: readonly KeyValue[]) => kvs.map((kv) => ({ ...kv, value: kv.value.length }))
  for (const options of cases) {
    callWith({ listBytesMax: Number.POSITIVE_INFINITY })
    const whole = await range('a-z', options)
    callWith({ listBytesMax: 100 })
    const { sendPages, more, count } = await range('a-z', options)
    const kvs: KeyValue[] = []
    await world.settle(
      sendPages!(async (page, restBytes) => {
        kvs.push(...page)
        expect(restBytes).toBe(encode(RangeResponse, { kvs: whole.kvs.slice(kvs.length) }).length)
      }),
    )
    expect([brief(kvs), more, count]).toEqual([brief(whole.kvs), whole.more, whole.count])
  }
  expect((await range('a-z', { sortTarget: SortTarget.MOD })).kvs).toHaveLength(5)
  expect((await range('a')).kvs).toHaveLength(1)
})

it('keeps the revision of a large list through a compaction, until the list has left', async () => {
  const { world, range, write, compact, at, holds } = await startWithLargeLists()
  const { sendPages } = await range('a-z', { revision: at })
  expect(holds()).toBe(1)
  await write(del('a-z'))
  await compact(await write(put('b')))
  const untilMs = world.cluster.clock.now() + 15_000
  await world.until(() => world.cluster.clock.now() > untilMs)
  const kvs: KeyValue[] = []
  await world.settle(sendPages!(async (page) => void kvs.push(...page)))
  expect([kvs.map(({ value }) => value.length), holds()]).toEqual([Array(5).fill(600_000), 0])
})

it('releases the revision of a large list that fails, or loses its grant', async () => {
  const { world, callWith, range, at, holds } = await startWithLargeLists()
  let isAllowed = true
  callWith({ login: loginWith(() => isAllowed) })
  const { sendPages } = await range('a-z', { revision: at })
  const sendPage = vi.fn(async () => {
    isAllowed = false
  })
  await expect(world.settle(sendPages!(sendPage))).rejects.toMatchObject({ code: 'PERMISSION_DENIED' })
  expect([sendPage.mock.calls.length, holds()]).toEqual([1, 0])
  callWith({
    login: undefined,
    withMemory: (read) =>
      read((size) => {
        if (size > 0) throw new CordilleraError('OVERLOADED')
      }),
  })
  await expect(range('a-z', { revision: at })).rejects.toThrow('too many requests')
  expect(holds()).toBe(0)
})

it('stops a count whose client has left, also inside a Txn', async () => {
  const { callWith, write, range, txn } = await start()
  await write(put('a'), put('x'))
  const options = { countOnly: true }
  for (const count of [() => range('a-z', options), () => txn({ success: [get('a-y', options)] })]) {
    // The count reads the first of two ranges.
    let stepsLeft = 1
    callWith({
      pageDeadlineMs() {
        if (stepsLeft-- === 0) throw new CordilleraError('CLOSED')
        return Number.POSITIVE_INFINITY
      },
    })
    await expect(count()).rejects.toThrow('server stopped')
  }
})

it('stops a list whose client has left', async () => {
  const { world, callWith, write, range } = await start({ segmentBytes: 4 << 20 })
  for (const key of 'abc') await write(put(key, 'v'.repeat(600_000)))
  const scan = vi.spyOn(world.node.router, 'scan')
  const countPages = () => scan.mock.calls.filter(([{ end }]) => end === storedKey(bytes('z'))).length
  await range('a-z')
  expect(countPages()).toBeGreaterThan(1)
  scan.mockClear()
  callWith({
    withMemory: (read) =>
      read(() => {
        if (countPages() > 0) throw new CordilleraError('CLOSED')
      }),
  })
  await expect(range('a-z')).rejects.toThrow()
  expect(countPages()).toBe(1)
})
