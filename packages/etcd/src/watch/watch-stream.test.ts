import type { Login } from '@cordillera/ranges'
import { beforeEach, expect, test } from 'vitest'
import { toEtcdError } from '../errors.js'
import { EventType, WatchCreateRequest, WatchFilter, type WatchRequest, type WatchResponse } from '../messages.js'
import { del, keys, put, text, userWith } from '../testing/requests.js'
import { TestGateway } from '../testing/test-gateway.js'

const DENIED = 'rpc error: code = PermissionDenied desc = etcdserver: permission denied'

type Options = Partial<WatchCreateRequest>

let etcd: TestGateway
beforeEach(() => {
  etcd = new TestGateway()
})

/** The client's side of a `Watch` call. */
class TestWatchClient {
  hasRoom = true
  error: string | undefined
  readonly stream
  readonly #messages: WatchResponse[] = []

  constructor({ login, requiresLeader = false }: { login?: Login; requiresLeader?: boolean } = {}) {
    const send = (response: WatchResponse) => this.#messages.push(response) > 0 && this.hasRoom
    const fail = (error: unknown) => {
      this.error = toEtcdError(error).message
    }
    this.stream = etcd.watch({ send, fail }, { login }, requiresLeader)
  }

  /** The messages that have come since the last call, or that come within `ms`. */
  async take(ms = 0): Promise<WatchResponse[]> {
    await etcd.cluster.pass(ms)
    return this.#messages.splice(0)
  }

  send(request: WatchRequest): Promise<WatchResponse[]> {
    void this.stream.receive(request)
    return this.take()
  }

  create(range: string, options?: Options): Promise<WatchResponse[]> {
    return this.send({ createRequest: { ...WatchCreateRequest.empty, ...keys(range), ...options } })
  }
}

/** A put is `key=value`, and a delete `-key`. A previous value follows in brackets. */
function eventsIn(messages: readonly WatchResponse[]): string {
  const described = messages
    .flatMap(({ events }) => events)
    .map(({ type, kv, prevKv }) => {
      const event = type === EventType.PUT ? `${text(kv.key)}=${text(kv.value)}` : `-${text(kv.key)}`
      return prevKv === undefined ? event : `${event}(${text(prevKv.value)})`
    })
  return described.join(' ')
}

test.each<[string, string, Options, string]>([
  ['one key', 'a', {}, 'a=1 a=2 -a'],
  ['a range', 'a..c', {}, 'a=1 a=2 b=3 -a -b'],
  ['a range without an end', 'b..', {}, 'b=3 c=4 -b'],
  ['an empty key without an end', '..', {}, 'a=1 a=2 b=3 c=4 -a -b'],
  ['no puts', 'a..c', { filters: [WatchFilter.NOPUT] }, '-a -b'],
  ['no deletes', 'a', { filters: [WatchFilter.NODELETE] }, 'a=1 a=2'],
  ['previous values', 'a..c', { prevKv: true }, 'a=1(0) a=2(1) b=3 -a(2) -b(3)'],
  ['previous values that a filter hides', 'a', { prevKv: true, filters: [WatchFilter.NOPUT] }, '-a(2)'],
])('a watch gets the same events live and from the history: %s', async (_, range, options, expected) => {
  const [live, late] = [new TestWatchClient(), new TestWatchClient()]
  await etcd.put('a', '0')
  await live.create(range, options)
  const startRevision = await etcd.put('a', '1')
  await etcd.run(put('c', '4'), put('b', '3'), put('a', '2'))
  await etcd.run(del('a..c'))
  expect(eventsIn(await live.take())).toBe(expected)
  expect(eventsIn(await late.create(range, { ...options, startRevision }))).toBe(expected)
})

test('a client that resumes after any header gets exactly the remaining events', async () => {
  const client = new TestWatchClient()
  const messages = await client.create('a', { startRevision: await etcd.put('a', '1') })
  await etcd.put('a', '2')
  messages.push(...(await client.take()))
  expect(messages.map((message) => eventsIn([message]))).toEqual(['', 'a=1', 'a=2'])
  for (const [i, { header }] of messages.entries()) {
    const resumed = await new TestWatchClient().create('a', { startRevision: header.revision + 1 })
    expect(eventsIn(resumed)).toBe(eventsIn(messages.slice(i + 1)))
  }
})

test('automatic ids count from 0, and skip those that the client chose', async () => {
  const client = new TestWatchClient()
  const ids: bigint[] = []
  for (const watchId of [1n, 0n, 0n]) ids.push((await client.create('a', { watchId }))[0]!.watchId)
  expect(ids).toEqual([1n, 0n, 2n])
})

test.each<[string, string, Options, string]>([
  ['a reversed range', 'a2..a1', {}, 'mvcc: watcher range is empty'],
  ['an id that is in use', 'a', { watchId: 7n }, 'mvcc: duplicate watch ID provided on the WatchStream'],
  ['a negative revision', 'a', { startRevision: -1 }, 'etcdserver: mvcc: required revision has been compacted'],
  ['keys beyond the grant', 'a..', {}, DENIED],
  ['the id -1', 'a', { watchId: -1n }, 'reserved'],
  ['an unknown filter', 'a', { filters: [2] }, 'unknown filter'],
])('a watch with %s is refused, and the others go on', async (_, range, options, reason) => {
  const client = new TestWatchClient({ login: userWith({ read: 'a' }) })
  await client.create('a', { watchId: 7n })
  const refusal = { watchId: -1n, created: true, canceled: true, cancelReason: expect.stringContaining(reason) }
  expect(await client.create(range, options)).toMatchObject([refusal])
  await etcd.put('a', '1')
  expect(await client.take()).toMatchObject([{ watchId: 7n, events: [{ type: EventType.PUT }] }])
})

test('a cancelled watch is confirmed once, and then silent', async () => {
  const client = new TestWatchClient()
  await client.create('a', { watchId: 7n })
  expect(await client.send({ cancelRequest: { watchId: 7n } })).toMatchObject([{ watchId: 7n, canceled: true }])
  await etcd.put('a')
  expect(await client.send({ cancelRequest: { watchId: 7n } })).toEqual([])
})

test('a watch may start at the revision of a compaction, but not before it', async () => {
  const first = await etcd.put('a', '1')
  const { revision } = (await etcd.run(del('a'))).header
  await etcd.compact(revision)
  expect(await new TestWatchClient().create('a', { startRevision: first })).toMatchObject([
    { created: true, canceled: false },
    { canceled: true, compactRevision: revision },
  ])
  expect(eventsIn(await new TestWatchClient().create('a', { startRevision: revision, prevKv: true }))).toBe('-a(1)')
})

test('a watch whose changes are gone names a revision that works', async () => {
  const startRevision = await etcd.put('a', '1')
  etcd.cluster.changesFrom = await etcd.put('a', '2')
  const { canceled, compactRevision } = (await new TestWatchClient().create('a', { startRevision })).at(-1)!
  expect(canceled).toBe(true)
  await etcd.put('a', '3')
  expect(eventsIn(await new TestWatchClient().create('a', { startRevision: compactRevision }))).toBe('a=3')
})

// Kubernetes serves consistent lists from its cache because of this.
test('the answer to a progress request follows all earlier events, and covers other keys', async () => {
  const client = new TestWatchClient()
  await client.create('a')
  client.hasRoom = false
  await etcd.put('a', '1')
  await client.take()
  await etcd.put('a', '2')
  const written = await etcd.put('other')
  expect(await client.send({ progressRequest: {} })).toEqual([])
  client.hasRoom = true
  client.stream.onDrain()
  const messages = await client.take(1_000)
  expect(messages.map((message) => eventsIn([message]))).toEqual(['a=2', ''])
  expect(messages[1]!.header.revision).toBeGreaterThanOrEqual(written)
})

test('an idle watch reports progress every five seconds, if the client wants that', async () => {
  const client = new TestWatchClient()
  await client.create('a', { watchId: 1n })
  await client.create('a', { watchId: 2n, progressNotify: true })
  expect(await client.take(11_000)).toMatchObject(Array(2).fill({ watchId: 2n, events: [] }))
})

test('a watch from a future revision gets neither events nor progress before it', async () => {
  const client = new TestWatchClient()
  await client.create('a', { startRevision: (await etcd.put('a', '1')) + 8_000_000, progressNotify: true })
  await etcd.put('a', '2')
  expect(await client.send({ progressRequest: {} })).toEqual([])
  expect(await client.take(7_000)).toEqual([])
  await client.take(2_000)
  await etcd.put('a', '3')
  expect(eventsIn(await client.take())).toBe('a=3')
})

test.each([
  [false, [[3, false]]],
  [
    true,
    [
      [2, true],
      [1, false],
    ],
  ],
])('a large revision is divided only if `fragment` is set: %s', async (fragment, expected) => {
  const client = new TestWatchClient()
  await client.create('..', { fragment })
  await etcd.run(...['a', 'b', 'c'].map((key) => put(key, 'v'.repeat(400_000))))
  expect((await client.take()).map(({ events, fragment }) => [events.length, fragment])).toEqual(expected)
})

test('a watch ends without a further event when its grant is withdrawn', async () => {
  const grants = { read: 'a' }
  const client = new TestWatchClient({ login: userWith(grants) })
  await client.create('a')
  grants.read = 'b'
  await etcd.put('a', 'secret')
  expect(await client.take()).toMatchObject([{ canceled: true, cancelReason: DENIED, events: [] }])
})

test('an outage ends only the streams that require a leader', async () => {
  const [patient, strict] = [new TestWatchClient(), new TestWatchClient({ requiresLeader: true })]
  etcd.cluster.isDown = true
  await patient.create('a')
  await strict.create('a')
  await etcd.cluster.pass(9_000)
  expect(strict.error).toBeUndefined()
  await etcd.cluster.pass(2_000)
  expect([patient.error, strict.error]).toEqual([undefined, 'etcdserver: no leader'])
  etcd.cluster.isDown = false
  expect(await patient.take(1_000)).toMatchObject([{ created: true, canceled: false }])
})

test('closing a full stream frees its watches and their memory', async () => {
  const client = new TestWatchClient()
  await client.create('a')
  await client.create('a')
  client.hasRoom = false
  for (const value of ['1', '2']) {
    await etcd.put('a', value)
    await client.take()
  }
  expect(etcd.budget.bytes).toBeGreaterThan(0)
  client.stream.close()
  expect(await client.take()).toEqual([])
  expect([etcd.streamStats.watches, etcd.budget.bytes]).toEqual([0, 0])
})
