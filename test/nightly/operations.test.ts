import type { RangeInfo } from '@cordillera/api'
import { keyAtFraction } from '@cordillera/ranges'
import { checkLinearizable } from '@cordillera/simulation-tests'
import { expect, test } from 'vitest'
import type { NodeProcess } from '../../tools/local-cluster.ts'
import { eventually } from '../support/eventually.ts'
import { get } from '../support/http-client.ts'
import { RecordedClients } from '../support/recorded-clients.ts'
import { afterTest, newNode, startCluster } from '../support/scratch.ts'

/**
 * Runs a day's worth of admin commands in two minutes, under load. No request may fail, no write
 * may be lost, and the history must be linearizable.
 */
const CLIENTS = 24
const QUIET_MS = 6_000
const CONCURRENT_COMMANDS = 4
const RANGES = 64
const COMMAND_MS = 150_000
/** The commands may raise the p99 write latency by this factor. */
const P99_FACTOR_MAX = 3

class AdminClient {
  readonly #node: NodeProcess

  constructor(node: NodeProcess) {
    this.#node = node
  }

  async ranges(): Promise<RangeInfo[]> {
    const { ranges } = await this.#node.json('/v1/admin/ranges?limit=1000')
    return ranges.filter(({ rangeId }) => rangeId !== 1)
  }

  async holderOf(key: string): Promise<RangeInfo> {
    return (await this.ranges()).filter(({ start }) => start <= key).at(-1)!
  }

  /** Lists the running operators for a failure message. */
  async #running(): Promise<string> {
    const { operators } = await this.#node.json('/v1/admin/operators')
    return JSON.stringify(operators.filter(({ state }) => state === 'running'))
  }

  /**
   * Retries a command until it is done, or `path` returns undefined. The path is resolved for each
   * attempt, because placement changes ranges too.
   */
  async command(path: () => Promise<string | undefined>, name: string, body: object = {}): Promise<void> {
    await eventually(
      `${name} ${JSON.stringify(body)}`,
      async () => {
        const target = await path()
        if (target === undefined) return true
        const answer = await fetch(`${this.#node.url}${target}/${name}?wait=true&timeoutMs=60000`, {
          method: 'POST',
          body: JSON.stringify(body),
        })
        const text = `${await answer.text()}${answer.status === 200 ? '' : await this.#running()}`
        expect([answer.status, text]).toEqual([200, expect.stringContaining('"state":"done"')])
        return true
      },
      COMMAND_MS,
    )
  }
}

async function forEachConcurrently<T>(items: readonly T[], work: (item: T) => Promise<void>): Promise<void> {
  const left = [...items]
  const worker = async (): Promise<void> => {
    for (let item = left.shift(); item !== undefined; item = left.shift()) await work(item)
  }
  await Promise.all(Array.from({ length: CONCURRENT_COMMANDS }, worker))
}

const SPLIT_KEYS = Array.from({ length: RANGES - 1 }, (_, i) => keyAtFraction((i + 1) / RANGES))
const pathOf = ({ rangeId }: RangeInfo): string => `/v1/admin/ranges/${rangeId}`

test('clients are unaffected by splits, transfers, moves, a decommission and merges', {
  timeout: 400_000,
}, async () => {
  const cluster = await startCluster({ initialRanges: 1 })
  const [first] = cluster.nodes
  const clients = new RecordedClients(cluster, { count: CLIENTS })
  afterTest(() => clients.stop().catch(() => {}))
  const admin = new AdminClient(cluster.nodes[1]!)
  clients.start()
  const steps: string[] = []
  let beganAt = performance.now()
  const step = (name: string): void => {
    const writeMs = clients.takeWriteMs()
    const p99 = writeMs[Math.floor(writeMs.length * 0.99)] ?? 0
    const seconds = (performance.now() - beganAt) / 1_000
    steps.push(
      `${name}: ${seconds.toFixed(1)} s, ${(writeMs.length / seconds).toFixed(0)} writes/s, p99 ${p99.toFixed(0)} ms`,
    )
    beganAt = performance.now()
    all = all.concat(writeMs)
  }
  let all: number[] = []
  await new Promise((resolve) => setTimeout(resolve, QUIET_MS))
  step('quiet')
  const quiet = all
  all = []

  await forEachConcurrently(SPLIT_KEYS, (key) =>
    admin.command(
      async () => {
        const holder = await admin.holderOf(key)
        return holder.start === key ? undefined : pathOf(holder)
      },
      'split',
      { key },
    ),
  )
  expect(await admin.ranges()).toHaveLength(RANGES)
  step(`${SPLIT_KEYS.length} splits`)

  for (const round of [1, 2]) {
    await forEachConcurrently(await admin.ranges(), async ({ rangeId, replicas, leader }) => {
      const node = replicas.find(({ nodeId }) => nodeId !== leader)!.nodeId
      await admin.command(async () => `/v1/admin/ranges/${rangeId}`, 'transfer-leader', { node })
    })
    step(`leaderships, round ${round}`)
  }

  // The ranges are small, so moves would spend most of their time queued.
  const settings = { method: 'PUT', body: '{"movesPerNodeMax":8}' }
  expect((await fetch(`${first!.url}/v1/admin/settings`, settings)).status).toBe(200)
  const fourth = await newNode({ name: 'fourth', flags: ['--join', first!.peerAddress] })
  fourth.start()
  await fourth.waitUntilReady()
  step('a fourth node')
  await forEachConcurrently((await admin.ranges()).slice(0, 8), async ({ rangeId }) => {
    // Placement may move this range to the new node before the command does.
    const withoutIt = async (): Promise<string | undefined> => {
      const range = (await admin.ranges()).find((one) => one.rangeId === rangeId)
      return range === undefined || range.replicas.some(({ nodeId }) => nodeId === 4) ? undefined : pathOf(range)
    }
    await admin.command(withoutIt, 'replicas', { add: 4, remove: 1 })
  })
  step('moves')
  await admin.command(async () => '/v1/admin/nodes/1', 'decommission')
  for (const { replicas } of await admin.ranges()) {
    expect(replicas.map(({ nodeId }) => nodeId).sort()).toEqual([2, 3, 4])
  }
  step('decommission')

  const mergeKeys = SPLIT_KEYS.filter((_, i) => (i + 1) % 4 !== 0)
  const leftOf = async (key: string): Promise<string | undefined> => {
    const ranges = await admin.ranges()
    const at = ranges.findIndex(({ start }) => start === key)
    return at < 0 ? undefined : pathOf(ranges[at - 1]!)
  }
  await forEachConcurrently(mergeKeys, async (key) => {
    // The command may return an earlier merge that is still running on the same range.
    while ((await leftOf(key)) !== undefined) await admin.command(() => leftOf(key), 'merge')
  })
  expect(await admin.ranges()).toHaveLength(16)
  step('merges')
  await clients.stop()

  const p99Of = (sorted: readonly number[]): number => sorted[Math.floor(sorted.length * 0.99)]!
  const factor = p99Of(all.sort((a, b) => a - b)) / p99Of(quiet)
  console.log(`${steps.join('\n')}\np99 of writes: ${factor.toFixed(2)} times that of the quiet cluster`)
  console.log(`${clients.history.length} operations, ${clients.kept.size} keys kept`)
  expect([clients.unknownWrites, clients.unserved]).toEqual([0, []])
  expect(factor).toBeLessThan(P99_FACTOR_MAX)
  const nodes = [...cluster.nodes, fourth]
  for (const { url } of nodes) for (const key of clients.keys) await clients.readBack(url, key)
  let i = 0
  for (const [key, value] of clients.kept) expect(await get(nodes[i++ % 4]!.url, key)).toBe(value)
  expect(checkLinearizable(clients.history)).toEqual({ ok: true })
})
