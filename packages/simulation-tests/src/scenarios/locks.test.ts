import { Buffer } from 'node:buffer'
import { CordilleraError, NO_BYTES } from '@cordillera/base'
import { type LockLease, queuePrefix, readQueue } from '@cordillera/coordination'
import { LOCKS_SPAN, type ModifyStep } from '@cordillera/ranges'
import { afterEach, beforeAll, expect, it, vi } from 'vitest'
import { WatchFixture } from '../testing/watch-fixture.js'
import { LockClientProcess } from '../workloads/lock-workload.js'
import { get, PREFIX, put } from '../workloads/requests.js'

// The sessions have a time to live of 10 s. So they renew every 2.5 s, and their safe time is 5 s.

let world: WatchFixture
let a: LockClientProcess
let b: LockClientProcess
let queue = ''
let locks = 0

async function start(options: Parameters<typeof WatchFixture.start>[0]): Promise<void> {
  world = await WatchFixture.start(options)
  ;[a, b] = await world.settle(
    Promise.all([LockClientProcess.start(world.cluster, 'a:1'), LockClientProcess.start(world.cluster, 'b:1')]),
  )
  queue = queuePrefix('default', 'first')
}

beforeAll(() => start({ segmentBytes: 1 << 20 }))
afterEach(() => {
  vi.restoreAllMocks()
  expect(world.cluster.failures).toEqual([])
  queue = queuePrefix('default', `lock ${++locks}`)
})

const waitFor = ({ session }: LockClientProcess, waitMs = Number.POSITIVE_INFINITY) =>
  session.lock(queue, { value: NO_BYTES, waitMs })
const take = (process: LockClientProcess, waitMs?: number) => world.settle(waitFor(process, waitMs))
const codeOf = (call: Promise<unknown>) => world.settle(call.then(() => 'resolved').catch(({ code }) => code))
const entries = async () => (await world.settle(readQueue(b.coordination.store, queue))).entries
const write = (lock: LockLease, { client, deadlineMs }: LockClientProcess) =>
  put(client, `${PREFIX}k`, 'v', deadlineMs, { before: lock.until })
const textOf = async (key: string) => (await world.settle(get(world.node, PREFIX + key, world.deadlineMs))).value

/** The clocks of all nodes jump ahead, and stay there. Time follows at once for up to a minute. */
let offsetMs = 0
function jump(ms: number): void {
  offsetMs += ms
  for (const { clock } of world.cluster.machines) clock.jump(offsetMs)
}

/** Lets the next call of a method take effect, but loses its answer. */
function loseAnswer(process: LockClientProcess, method: 'put' | 'touch'): void {
  const { store } = process.coordination
  const real = store[method].bind(store) as (...args: unknown[]) => Promise<number>
  vi.spyOn(store, method).mockImplementationOnce(async (...args: unknown[]) => {
    await real(...args)
    throw new CordilleraError('OUTCOME_UNKNOWN')
  })
}

it('a paused holder loses its lock at its end, and the store refuses its write', async () => {
  const lock = await take(a)
  const { signal, until } = lock
  a.pause(14_000)
  const beganMs = world.cluster.clock.now()
  const next = await take(b)
  expect(world.cluster.clock.now() - beganMs).toBeLessThan(12_500)
  expect([next.token > lock.token, next.until > until + 1e6, signal.aborted]).toEqual([true, true, false])
  expect(() => lock.check()).toThrow(expect.objectContaining({ code: 'LOCK_LOST' }))
  expect([signal.aborted, await codeOf(write(lock, a)), await codeOf(write(next, b))]).toEqual([
    true,
    'LOCK_LOST',
    'resolved',
  ])
  await world.settle(Promise.all([lock.release(), next.release()]))
})

it('a holder that is cut off gives up before the lock passes on, and a waiter queues again', async () => {
  const lock = await take(a)
  const { signal } = lock
  const again = waitFor(a)
  await world.pass(100)
  a.cutOff(14_000)
  await world.pass(5_100)
  expect([signal.aborted, (await entries()).length]).toEqual([true, 2])
  const next = await take(b)
  await world.settle(next.release())
  const last = await world.settle(again)
  expect(last.token).toBeGreaterThan(next.token)
  await world.settle(last.release())
})

it('a lock survives lost answers, and the loss of the node that leads the oracle', async () => {
  loseAnswer(a, 'put')
  const lock = await take(a)
  loseAnswer(a, 'put')
  loseAnswer(a, 'touch')
  await world.pass(8_000)
  const oracle = world.cluster.machines.find(({ replicas }) =>
    replicas.some((one) => one.descriptor.rangeId === 1 && one.isReadyLeader),
  )!
  oracle.crash('killed')
  await world.pass(6_000)
  oracle.start()
  await world.until(() => world.cluster.isReady())
  expect([lock.hasEnded, (await entries()).map(({ token }) => token)]).toEqual([false, [lock.token]])
  await world.settle(lock.release())
  expect(await entries()).toEqual([])
})

it.each(['a scan', 'a watch'])('%s does not grant a lock whose own entry has ended', async (way) => {
  const blocker = way === 'a watch' ? await take(b) : undefined
  const { store } = a.coordination
  const real = store.put.bind(store)
  let dead = 0
  vi.spyOn(store, 'put').mockImplementationOnce(async (...args) => {
    dead = await real(...args)
    if (blocker === undefined) jump(50_000)
    return dead
  })
  const taking = waitFor(a)
  if (blocker !== undefined) {
    await world.pass(500)
    // The deletion of the ended blocker is the last event that the waiter gets for a while.
    jump(50_000)
    await world.settle(store.delete(blocker.key, 0))
  }
  const lock = await world.settle(taking)
  expect([lock.token > dead, await codeOf(write(lock, a))]).toEqual([true, 'resolved'])
  await world.settle(lock.release())
})

it('a write that is slower than the time to live succeeds while its lock is renewed', async () => {
  const lock = await take(a)
  const fences: number[] = []
  const slow = lock.fenced(async ({ until }) => {
    if (fences.push(until) === 1) await new Promise((resolve) => a.clock.after(11_000, () => resolve(0)))
    return put(a.client, `${PREFIX}k`, 'slow', a.deadlineMs, { before: until })
  })
  expect([await codeOf(slow), fences.length]).toEqual(['resolved', 2])
  // A transaction reads its fence only when it commits.
  const fence = { until: 1 }
  const mutations = ['0', 'z'].map((key) => ({ kind: 'put', key: PREFIX + key, value: NO_BYTES }) as const)
  const batch = a.client.router.transactions.write(mutations, a.deadlineMs, undefined, fence)
  await world.until(() => world.leaderOf('0').replicas.some(({ state }) => state.metadata.transactions.bytes > 0))
  fence.until = lock.until
  expect(await codeOf(batch)).toBe('resolved')
  await world.settle(lock.release())
})

it('a long queue is served in order, and the range records no user data for it', async () => {
  const first = await take(a)
  const others = await world.settle(
    Promise.all(Array.from({ length: 22 }, (_, i) => LockClientProcess.start(world.cluster, `w${i}:1`))),
  )
  const served: number[] = []
  const all = []
  for (const [i, process] of others.entries()) {
    all.push(
      waitFor(process).then((lock) => {
        served.push(i)
        return lock.release()
      }),
    )
    await world.pass(50)
  }
  const scans = others.map(({ coordination }) => vi.spyOn(coordination.store, 'scan'))
  const spans = world.cluster.machines.flatMap(({ replicas }) =>
    replicas.flatMap(({ state }) => state.metadata.recording?.spans ?? []),
  )
  expect(new Set(spans.map(({ start, end }) => start + end))).toEqual(new Set([LOCKS_SPAN.start + LOCKS_SPAN.end]))
  await world.settle(Promise.all([first.release(), ...all]))
  expect(served).toEqual(others.map((_, i) => i))
  expect(scans.reduce((sum, { mock }) => sum + mock.calls.length, 0)).toBeLessThanOrEqual(12)
  await world.settle(
    Promise.all(others.map(({ client, coordination }) => client.close().then(() => coordination.close()))),
  )
})

it('a queue has room for 1,000 waiters', async () => {
  const first = await take(a)
  const stop = new AbortController()
  const codes: string[] = []
  const waits = Array.from({ length: 1_002 }, () =>
    b.session
      .lock(queue, { value: NO_BYTES, waitMs: 60_000, signal: AbortSignal.any([stop.signal]) })
      .catch(({ code }) => codes.push(code)),
  )
  await world.until(() => codes.length >= 2, 5_000)
  await world.pass(200)
  expect(codes).toEqual(['OVERLOADED', 'OVERLOADED'])
  stop.abort()
  await world.settle(Promise.all([...waits, first.release()]))
  expect(await entries()).toEqual([])
})

it('a key outlives lost answers, comes back after an outage, and yields to other writers', async () => {
  const watcher = await world.watch({ start: 's/', end: 's0' })
  for (const key of ['s/kept', 's/written', 's/deleted'])
    await world.settle(a.session.put(PREFIX + key, Buffer.from('own')))
  await world.put('s/written', 'other')
  await world.settle(
    world.node.router.transactions.write([{ kind: 'delete', key: `${PREFIX}s/deleted` }], world.deadlineMs),
  )
  loseAnswer(a, 'touch')
  await world.pass(12_000)
  const quiet = ['put s/kept=own', 'put s/written=own', 'put s/deleted=own', 'put s/written=other', 'del s/deleted']
  expect(await world.synced(watcher)).toEqual(quiet)
  const backup = await world.watch({ start: 's/', end: 's0', renewals: true }, b.client)
  await world.until(() => backup.events.includes('renew s/kept'))
  expect(Buffer.from(backup.items[0]!.events[0]!.value).toString()).toBe('own')
  a.pause(13_000)
  await world.until(() => watcher.events.length === quiet.length + 2)
  expect(watcher.events.slice(quiet.length)).toEqual(['expire s/kept', 'put s/kept=own'])
  await world.pass(100)
  await world.settle(a.session.close())
  expect([await textOf('s/kept'), await textOf('s/written'), await textOf('s/deleted')]).toEqual([null, 'other', null])
})

it('nearly full disks renew and release locks, and touches stop when deletes do', async () => {
  // A large log segment would not fit into the reserve.
  await start({})
  const { machines } = world.cluster
  const modify = (step: ModifyStep) =>
    world.settle(
      new Promise((resolve) =>
        a.client.router.modify(`${PREFIX}n`, step, a.deadlineMs, (error) => resolve(error?.code ?? 'resolved')),
      ),
    )
  const [add, touch] = [() => modify({ step: 'add', by: 1 }), () => modify({ step: 'touch', ttlMs: 60_000 })]
  await add()
  const lock = await take(a)
  await world.settle(a.session.put(`${PREFIX}s`, Buffer.from('own')))
  // The first renewal of a lock is a put.
  await world.pass(3_000)
  for (const machine of machines) machine.fillDisk(56 << 10)
  await world.pass(12_000)
  expect([lock.hasEnded, await textOf('s')]).toEqual([false, 'own'])
  expect([await touch(), await add(), await codeOf(waitFor(b))]).toEqual(['resolved', 'DISK_FULL', 'DISK_FULL'])
  await world.settle(lock.release())
  expect(await entries()).toEqual([])

  for (const machine of machines) machine.fillDisk(8 << 10)
  await world.pass(2_000)
  expect(await touch()).toBe('DISK_FULL')
  for (const machine of machines) machine.emptyDisk()
  await world.pass(2_000)
  expect([await touch(), await add(), await codeOf(waitFor(b))]).toEqual(['resolved', 'resolved', 'resolved'])
})
