import { CordilleraError } from '@cordillera/base'
import { beforeEach, describe, expect, test } from 'vitest'
import type { Call } from '../call.js'
import type { Compare, RequestOp } from '../messages.js'
import { compare, del, get, nested, pairs, put, refusalOf, txn } from '../testing/requests.js'
import { TestGateway } from '../testing/test-gateway.js'

let etcd: TestGateway
beforeEach(() => {
  etcd = new TestGateway()
})

describe('comparisons', () => {
  /** The revisions at which `a` was created and last changed. */
  type Revisions = { created: number; changed: number }

  // `a` was put twice, and is 'm'. `b` was put once, is 'n', and has the lease 7. `x` is absent.
  test.each<[string, (revisions: Revisions) => Compare[], boolean]>([
    ['no comparison', () => [], true],
    ['an equal version', () => [compare('a', 'version', '=', 2)], true],
    ['"greater" is strict', () => [compare('a', 'version', '>', 2)], false],
    ['"less" is strict', () => [compare('a', 'version', '<', 2)], false],
    ['an unequal version', () => [compare('a', 'version', '!=', 1)], true],
    ['the create revision', ({ created }) => [compare('a', 'createRevision', '=', created)], true],
    ['the last revision', ({ changed }) => [compare('a', 'modRevision', '=', changed)], true],
    ['an earlier revision', ({ created }) => [compare('a', 'modRevision', '=', created)], false],
    ['a negative revision', () => [compare('x', 'modRevision', '=', -1)], false],
    ['an existing key is not new', () => [compare('a', 'createRevision', '=', 0)], false],
    ['values in byte order', () => [compare('a', 'value', '>', 'lzz'), compare('a', 'value', '<', '\xff')], true],
    ['leases', () => [compare('a', 'lease', '=', 0n), compare('b', 'lease', '>', 6n)], true],
    ['an absent key has zeros', () => [compare('x', 'version', '=', 0), compare('x', 'modRevision', '=', 0)], true],
    ['an absent key has no equal value', () => [compare('x', 'value', '=', '')], false],
    ['an absent key has no unequal value', () => [compare('x', 'value', '!=', 'm')], false],
    ['all keys of a range', () => [compare('a..c', 'version', '>', 0)], true],
    ['only some keys of a range', () => [compare('a..c', 'version', '=', 2)], false],
    ['an empty range is like an absent key', () => [compare('x..', 'createRevision', '=', 0)], true],
    ['a range whose first key is absent', () => [compare('0..c', 'createRevision', '=', 0)], false],
    ['the operand of another target', () => [{ ...compare('x', 'version', '=', 5), target: 2 }], true],
    [
      'two revisions of one key',
      ({ created, changed }) => [created, changed].map((revision) => compare('a', 'modRevision', '=', revision)),
      false,
    ],
  ])('%s', async (_, comparisonsOf, holds) => {
    const comparisons = comparisonsOf({ created: await etcd.put('a'), changed: await etcd.put('a', 'm') })
    await etcd.put('b', 'n', { lease: await etcd.grant(60, 7n) })
    // A branch that only puts may be committed without a read, so both ways must agree.
    const reading = await etcd.kv.txn(txn(comparisons, [get('a')]), etcd.call())
    const writing = await etcd.kv.txn(txn(comparisons, [put('ran', 'success')], [put('ran', 'failure')]), etcd.call())
    expect([reading.succeeded, writing.succeeded]).toEqual([holds, holds])
    expect(await etcd.all()).toContain(holds ? 'ran=success' : 'ran=failure')
  })

  test('a nested comparison does not see the earlier writes of its transaction', async () => {
    const { responses } = await etcd.run(put('a'), nested([compare('a', 'version', '=', 0)], [put('b')], [put('c')]))
    expect(responses[1]!.responseTxn!.succeeded).toBe(true)
    expect(await etcd.all()).toEqual(['a=', 'b='])
  })
})

describe.each<[string, RequestOp[]]>([
  ['a direct put', []],
  ['a put that reads first', [get('other')]],
])('%s', (_, others) => {
  const putA = (value: string) => etcd.run(put('a', value, { prevKv: true }), ...others)

  test('keeps the create revision and counts versions, until the key is deleted', async () => {
    const [first, second] = [await putA('1'), await putA('2')]
    const createRevision = first.header.revision
    expect(await etcd.entry('a')).toMatchObject({ createRevision, modRevision: second.header.revision, version: 2 })
    await etcd.run(del('a'))
    const { revision } = (await putA('3')).header
    expect(await etcd.entry('a')).toMatchObject({ createRevision: revision, modRevision: revision, version: 1 })
  })

  test('returns the previous entry', async () => {
    expect((await putA('1')).responses[0]!.responsePut!.prevKv).toBeUndefined()
    const before = await etcd.entry('a')
    expect((await putA('2')).responses[0]!.responsePut!.prevKv).toEqual(before)
  })
})

test('a put may keep the value or the lease', async () => {
  const lease = await etcd.grant(60)
  await etcd.put('a', 'old')
  await etcd.put('a', '', { ignoreValue: true, lease })
  expect(await etcd.all()).toEqual(['a=old'])
  await etcd.put('a', 'new', { ignoreLease: true })
  expect(await etcd.all()).toEqual(['a=new'])
  expect(await etcd.entry('a')).toMatchObject({ lease, version: 3 })
})

test.each<[string, RequestOp, string]>([
  ['the value of an absent key', put('b', '', { ignoreValue: true }), 'key not found'],
  ['the lease of an absent key', put('b', '', { ignoreLease: true }), 'key not found'],
  ['an unknown lease', put('b', '', { lease: 9n }), 'requested lease not found'],
  ['a future revision', get('b', { revision: 2 ** 53 }), 'mvcc: required revision is a future revision'],
])('a transaction that needs %s writes nothing', async (_, operation, message) => {
  expect(await refusalOf(() => etcd.run(put('a'), operation))).toBe(`etcdserver: ${message}`)
  expect(await etcd.all()).toEqual([])
})

test('overlapping deletes count and return each key once', async () => {
  await etcd.run(put('a', '1'), put('b', '2'), put('c', '3'))
  const { responses } = await etcd.run(del('a..c'), del('b..', { prevKv: true }), del('c'))
  const deletes = responses.map(({ responseDeleteRange }) => responseDeleteRange!)
  expect(deletes.map(({ deleted }) => deleted)).toEqual([2, 1, 0])
  expect(deletes.map(({ prevKvs }) => pairs(prevKvs))).toEqual([[], ['c=3'], []])
  expect(await etcd.all()).toEqual([])
})

test('a delete of absent keys commits nothing', async () => {
  await etcd.put('a')
  const commits = etcd.cluster.log.length
  await etcd.run(del('x'), del('b..'))
  expect(etcd.cluster.log.slice(commits).flatMap(({ events }) => events.filter(({ type }) => type === 'del'))).toEqual(
    [],
  )
})

test('a range sees the earlier writes of its branch, and no later ones', async () => {
  const old = await etcd.put('a', '1')
  const all = get('a..')
  const { header, responses } = await etcd.run(all, put('b', '2'), all, del('a'), all, get('a..', { revision: old }))
  const ranges = responses.flatMap(({ responseRange }) => responseRange ?? [])
  expect(ranges.map(({ kvs }) => pairs(kvs))).toEqual([['a=1'], ['a=1', 'b=2'], ['b=2'], ['a=1']])
  expect(ranges.map(({ count }) => count)).toEqual([1, 2, 1, 1])
  expect(ranges[2]!.kvs[0]).toMatchObject({ createRevision: header.revision, modRevision: header.revision })
})

describe('another write just before the commit', () => {
  test('makes the next attempt choose the other branch', async () => {
    await etcd.put('a', 'free')
    etcd.cluster.beforeCommit = () => etcd.put('a', 'taken')
    const request = txn([compare('a', 'value', '=', 'free')], [put('won')], [put('lost')])
    expect((await etcd.kv.txn(request, etcd.call())).succeeded).toBe(false)
    expect(await etcd.all()).toEqual(['a=taken', 'lost='])
  })

  test('is covered by the delete of a range', async () => {
    await etcd.put('a')
    etcd.cluster.beforeCommit = () => etcd.put('b')
    expect((await etcd.kv.deleteRange(del('a..').requestDeleteRange, etcd.call())).deleted).toBe(2)
    expect(await etcd.all()).toEqual([])
  })

  test('shows up in the ranges of the branch, without a conflict', async () => {
    const lease = await etcd.grant(60)
    etcd.cluster.beforeCommit = () => etcd.put('waiter-1')
    const { responses } = await etcd.run(put('waiter-2', '', { lease }), get('waiter-..'))
    expect(pairs(responses[1]!.responseRange!.kvs)).toEqual(['waiter-1=', 'waiter-2='])
    expect(etcd.cluster.conflicts).toBe(0)
  })
})

test('a failure after the commit does not claim that nothing was written', async () => {
  await etcd.put('a', 'old')
  const noRoom = (): never => {
    throw new CordilleraError('OVERLOADED')
  }
  const call: Call = { ...etcd.call(), withMemory: (read) => read(noRoom) }
  const { requestPut } = put('a', 'new', { prevKv: true })
  expect(await refusalOf(() => etcd.kv.put(requestPut, call))).toBe('etcdserver: request timed out')
  expect(await etcd.all()).toEqual(['a=new'])
})

describe('a lock that the gateway remembers', () => {
  const lock = (lease = 7n, gateway = etcd) =>
    gateway.kv.txn(txn([compare('l', 'createRevision', '=', 0)], [put('l', '', { lease }), get('l..')]), etcd.call())
  const unlock = (prevKv = false) => etcd.kv.deleteRange(del('l', { prevKv }).requestDeleteRange, etcd.call())

  beforeEach(async () => {
    await etcd.grant(60, 7n)
    await lock()
    await unlock()
  })

  test('is taken and released with the usual answers', async () => {
    const { header, responses } = await lock()
    expect(responses[1]!.responseRange!.kvs).toMatchObject([{ createRevision: header.revision, version: 1, lease: 7n }])
    expect(await etcd.timeToLive(7n)).toMatchObject({ keys: ['l'] })
    expect(await unlock()).toMatchObject({ deleted: 1 })
    expect(await etcd.timeToLive(7n)).toMatchObject({ keys: [] })
    await lock()
    expect(pairs((await unlock(true)).prevKvs)).toEqual(['l='])
  })

  test('is not deleted twice', async () => {
    const { length } = etcd.cluster.log
    expect(await unlock()).toMatchObject({ deleted: 0 })
    expect(etcd.cluster.log).toHaveLength(length)
  })

  test('cannot be taken while it is held through another gateway', async () => {
    await lock(await etcd.grant(60), new TestGateway(etcd.cluster))
    expect(await lock()).toMatchObject({ succeeded: false })
  })

  test('cannot be taken after its lease has ended', async () => {
    await etcd.leases.revoke({ id: 7n }, etcd.call())
    await expect(lock()).rejects.toThrow('lease not found')
  })

  test('can be taken after a renewal, and with another lease', async () => {
    await etcd.leases.keepAlive({ id: 7n }, etcd.call())
    for (const lease of [7n, 7n, await etcd.grant(60)]) {
      await lock(lease)
      expect(await etcd.entry('l')).toMatchObject({ lease })
      await unlock()
    }
  })
})
