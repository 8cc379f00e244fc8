import { expect, test } from 'vitest'
import { type RangeRequest, SortOrder, SortTarget } from '../messages.js'
import { del, get, pairs, put, refusalOf, text, userWith } from '../testing/requests.js'
import { TestGateway } from '../testing/test-gateway.js'

const { ASCEND, DESCEND } = SortOrder
const { KEY, VERSION, CREATE, MOD, VALUE } = SortTarget
const COMPACTED = 'etcdserver: mvcc: required revision has been compacted'
const FUTURE = 'etcdserver: mvcc: required revision is a future revision'

type Options = Partial<RangeRequest>

// The puts are c=2, a=0, b=1 and a=3, and `at` lists their revisions.
test.each<[string, (at: number[]) => Options, string, boolean]>([
  ['no options', () => ({}), 'a=3 b=1 c=2', false],
  ['a limit', () => ({ limit: 2 }), 'a=3 b=1', true],
  ['a limit that just fits', () => ({ limit: 3 }), 'a=3 b=1 c=2', false],
  ['a negative limit', () => ({ limit: -1 }), 'a=3 b=1 c=2', false],
  ['only keys', () => ({ keysOnly: true }), 'a= b= c=', false],
  ['only the count', () => ({ countOnly: true, limit: 1 }), '', false],
  ['the last key', () => ({ sortTarget: KEY, sortOrder: DESCEND, limit: 1 }), 'c=2', true],
  ['the oldest key', () => ({ sortTarget: CREATE, sortOrder: ASCEND, limit: 1 }), 'c=2', true],
  ['the latest changes', () => ({ sortTarget: MOD, sortOrder: DESCEND, limit: 2 }), 'a=3 b=1', true],
  ['a target without an order', () => ({ sortTarget: VERSION }), 'b=1 c=2 a=3', false],
  ['only keys, in the order of values', () => ({ sortTarget: VALUE, keysOnly: true }), 'b= c= a=', false],
  ['a filter of changes', (at) => ({ minModRevision: at[2]!, maxModRevision: at[2]! }), 'b=1', false],
  ['a filter of creations', (at) => ({ minCreateRevision: at[1]!, maxCreateRevision: at[1]! }), 'a=3', false],
  ['a limit after a filter', (at) => ({ maxModRevision: at[2]!, limit: 1 }), 'b=1', true],
  ['an old revision', (at) => ({ revision: at[2]! }), 'a=0 b=1 c=2', false],
  ['a negative revision', () => ({ revision: -1 }), 'a=3 b=1 c=2', false],
])('a range with %s counts all its keys, alone and in a transaction', async (_, optionsOf, expected, more) => {
  const etcd = new TestGateway()
  const at = [await etcd.put('c', '2'), await etcd.put('a', '0'), await etcd.put('b', '1'), await etcd.put('a', '3')]
  await etcd.run(put('0'), put('d'))
  const alone = await etcd.range('a..d', optionsOf(at))
  const { responses } = await etcd.run(put('z'), get('a..d', optionsOf(at)))
  for (const response of [alone, responses[1]!.responseRange!]) {
    expect(pairs(response.kvs).join(' ')).toBe(expected)
    expect(response).toMatchObject({ count: 3, more })
  }
})

test('the pages of a list show one revision, and count the keys that remain', async () => {
  const etcd = new TestGateway()
  const { revision } = (await etcd.run(...[...'abcdefg'].map((key) => put(key)))).header
  const pages: string[] = []
  for (let [start, more] = ['a', true]; more;) {
    const page = await etcd.range(`${start}..`, { limit: 2, revision })
    const keys = page.kvs.map(({ key }) => text(key))
    pages.push(`${keys.join('')} of ${page.count}`)
    await etcd.run(del('e'), put(`x${pages.length}`))
    start = `${keys.at(-1)}\0`
    more = page.more
  }
  expect(pages).toEqual(['ab of 7', 'cd of 5', 'ef of 3', 'g of 1'])
})

test('a compaction refuses older revisions on every gateway, and keeps its own', async () => {
  const etcd = new TestGateway()
  const other = new TestGateway(etcd.cluster)
  const [first, second] = [await etcd.put('a', '1'), await other.put('a', '2')]
  await etcd.put('a', '3')
  await etcd.compact(second)
  expect(await refusalOf(() => other.range('a', { revision: first }))).toBe(COMPACTED)
  expect(await refusalOf(() => other.run(put('b'), get('a', { revision: first })))).toBe(COMPACTED)
  expect(pairs((await other.range('a', { revision: second })).kvs)).toEqual(['a=2'])
  expect(await other.all()).toEqual(['a=3'])
})

test('a compaction must name a new revision of the past, and needs a grant for all keys', async () => {
  const etcd = new TestGateway()
  const revision = await etcd.put('a')
  expect(await refusalOf(() => etcd.compact(revision, userWith({ write: 'a' })))).toContain('permission denied')
  expect(await refusalOf(() => etcd.compact(2 ** 53))).toBe(FUTURE)
  expect(await refusalOf(() => etcd.compact(revision))).toBeUndefined()
  expect(await refusalOf(() => etcd.compact(revision))).toBe(COMPACTED)
})

test('a closed gateway holds no snapshot, even after failed calls', async () => {
  const etcd = new TestGateway()
  await etcd.compact(await etcd.put('a'))
  await etcd.range('a..', { limit: 1 })
  expect(await refusalOf(() => etcd.range('a..', { revision: 1 }))).toBe(COMPACTED)
  expect(await refusalOf(() => etcd.run(get('a', { revision: 2 ** 53 })))).toBe(FUTURE)
  await etcd.close()
  await etcd.cluster.pass()
  expect(etcd.cluster.held).toEqual([])
})
