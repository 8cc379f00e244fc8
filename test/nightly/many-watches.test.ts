import { once } from 'node:events'
import { get, type IncomingMessage } from 'node:http'
import { text } from 'node:stream/consumers'
import { setTimeout as pause } from 'node:timers/promises'
import { connect } from 'cordillera'
import { expect, test, vi } from 'vitest'
import type { NodeProcess } from '../../tools/local-cluster.ts'
import { eventually } from '../support/eventually.ts'
import { put } from '../support/http-client.ts'
import { afterTest, newCluster, startCluster } from '../support/scratch.ts'

const { WATCH_SCALE = 1 } = process.env
const SCALE = Number(WATCH_SCALE)
const STREAMS = 5_000 * SCALE
const STALLED = 500 * SCALE
const RANGES = 10_000 * SCALE
/** Far more than the socket buffers of a stalled reader can take. */
const BULK_WRITES = 320
const BULK_VALUE = 'x'.repeat(64 << 10)
const GROWTH_BYTES_MAX = 512 << 20

/** Checks that the events of the nth item all have the value n. */
class WatchStreamChecker {
  count = 0
  version = 0
  readonly faults: string[] = []
  response!: IncomingMessage

  async open(node: NodeProcess, query: string, eventsPerItem: number): Promise<this> {
    const request = get(`${node.url}/v1/watch?${query}${this.version > 0 ? `&since=${this.version}` : ''}`, {
      agent: false,
    })
    afterTest(() => void request.destroy())
    this.response = (await once(request, 'response'))[0]
    if (this.response.statusCode !== 200)
      expect.fail(`status ${this.response.statusCode}: ${await text(this.response)}`)
    request.on('error', () => {})
    let rest = ''
    this.response.setEncoding('utf8').on('data', (chunk) => {
      const lines = (rest + chunk).split('\n')
      rest = lines.pop()!
      for (const line of lines) this.#onLine(line, eventsPerItem)
    })
    await eventually('the stream has a version', () => this.version > 0)
    return this
  }

  #onLine(line: string, eventsPerItem: number): void {
    const { version, events = [] }: { version: number; events?: { value: string }[] } = JSON.parse(line)
    const isNext =
      events.length === eventsPerItem && events.every(({ value }) => Number.parseInt(value, 10) === this.count)
    if (!(events.length === 0 ? version >= this.version : isNext && version > this.version))
      this.faults.push(line.slice(0, 300))
    if (events.length > 0) this.count++
    this.version = version
  }
}

async function openReaders(
  count: number,
  ...args: Parameters<WatchStreamChecker['open']>
): Promise<WatchStreamChecker[]> {
  const readers: WatchStreamChecker[] = []
  while (readers.length < count)
    readers.push(...(await Promise.all(Array.from({ length: 50 }, () => new WatchStreamChecker().open(...args)))))
  return readers
}

/** Moves the range of a key to the one node of four that has no replica of it. */
function moveRange(node: NodeProcess, key: string): Promise<boolean> {
  const tryMove = async (): Promise<boolean> => {
    const { rangeId, leader, replicas } = (await node.json(`/v1/admin/ranges?key=${key}`)).ranges[0]!
    const add = [1, 2, 3, 4].find((id) => replicas.every(({ nodeId }) => nodeId !== id))
    const body = JSON.stringify({ add, remove: leader })
    const answer = await node.fetch(`/v1/admin/ranges/${rangeId}/replicas?wait=true`, { method: 'POST', body })
    expect(answer.status, await answer.text()).toBe(200)
    return true
  }
  return eventually(`the range of ${key} moves`, tryMove, 90_000)
}

test(`${STREAMS} streams miss nothing while nodes die, ranges move and ${STALLED} readers stall`, {
  timeout: 600_000,
}, async () => {
  // Without a limit, V8 lets the heap grow to four times the live objects. A leak kills the node.
  vi.stubEnv('NODE_OPTIONS', '--max-old-space-size=256')
  afterTest(() => void vi.unstubAllEnvs())
  const { nodes } = await startCluster({ nodes: 4, initialRanges: 4 })
  const [gateway, ...others] = nodes as [NodeProcess, ...NodeProcess[]]
  const db = connect(gateway.peerAddress)
  afterTest(() => db.close())
  const resident = async (): Promise<number> => (await gateway.metrics()).get('process_resident_memory_bytes')!
  const before = await resident()
  const readers = await openReaders(STREAMS - STALLED, gateway, 'end=z', 2)
  const stalled = await openReaders(STALLED, gateway, 'prefix=z', 1)
  for (const { response } of stalled) response.pause()

  let [written, peak, isWriting] = [0, before, true]
  const writing = (async () => {
    for (; isWriting; written++) {
      await db.batch(['0', 'y'].map((key) => ({ type: 'put', key, value: `${written}` })))
      peak = Math.max(peak, await resident())
      await pause(200)
    }
  })()
  const reach = (goal: number) => {
    const hasReached = ({ count, faults }: WatchStreamChecker): boolean => count >= goal || faults.length > 0
    return eventually(`all readers have ${goal} items`, () => readers.every(hasReached), 60_000)
  }
  for (let n = 0; n < BULK_WRITES; n++) await db.put('z', `${n} ${BULK_VALUE}`)
  for (const [i, node] of others.entries()) {
    await moveRange(gateway, i % 2 === 0 ? '0' : 'y')
    await node.kill()
    await reach(written + 5)
    node.start()
    await node.waitUntilReady()
  }
  isWriting = false
  await writing
  await reach(written)
  expect(readers.flatMap(({ faults }) => faults).slice(0, 3)).toEqual([])
  expect(new Set(readers.map(({ count }) => count))).toEqual(new Set([written]))
  console.log(`${written} transactions; the node grew by ${Math.round((peak - before) / 2 ** 20)} MiB`)
  expect(peak - before).toBeLessThan(GROWTH_BYTES_MAX)

  for (const reader of stalled.slice(0, 3)) {
    reader.response.resume()
    await eventually('a stalled reader catches up', async () => {
      if (reader.response.destroyed) await reader.open(gateway, 'prefix=z', 1)
      return reader.count === BULK_WRITES
    })
    expect(reader.faults).toEqual([])
  }
})

test(`${RANGES} watched ranges stay quiescent`, { timeout: 900_000 }, async () => {
  const cluster = await newCluster({ initialRanges: RANGES })
  const { nodes } = cluster
  for (const node of nodes) node.start()
  await cluster.waitUntilReady(300_000)
  const quiescent = async (): Promise<number> => {
    await pause(200)
    const all = await Promise.all(nodes.map((node) => node.metrics()))
    return Math.min(...all.map((metrics) => metrics.get('cordillera_quiescent_replicas')!))
  }
  const untilQuiescent = () => eventually('the ranges rest', async () => (await quiescent()) >= RANGES, 200_000)
  await untilQuiescent()
  const reader = await new WatchStreamChecker().open(nodes[0]!, 'progressMs=1000', 1)
  await untilQuiescent()
  // Each event needs an answer for every range. The pauses include the feed's periodic queries.
  for (let n = 0; n < 3; n++) {
    await put(nodes[1]!.url, 'a', `${n}`)
    for (let sample = 0; sample < 55; sample++) expect(await quiescent()).toBeGreaterThan(RANGES * 0.98)
    expect(reader).toMatchObject({ count: n + 1, faults: [] })
  }
})

test('a client leaves a frozen node and continues its watch', { timeout: 300_000 }, async () => {
  const { nodes } = await startCluster({ initialRanges: 4 })
  const db = connect(nodes.map(({ peerAddress }) => peerAddress))
  afterTest(() => db.close())
  const watch = db.watch()
  await watch.started
  const metrics = await Promise.all(nodes.map((node) => node.metrics()))
  process.kill(nodes[metrics.findIndex((each) => each.get('cordillera_watch_clients') === 1)]!.pid, 'SIGSTOP')
  await db.put('a', '1')
  expect((await watch.next()).value?.events).toEqual([{ type: 'put', key: 'a', value: '1' }])
})
