import { Cancellation, CLIENT_IDS_FROM, CordilleraError, type Key, type NodeId, SeededRandom } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import type { Span } from '@cordillera/ranges'
import type { Replica } from '@cordillera/replicas'
import { RpcEndpoint } from '@cordillera/rpc'
import { beforeEach, describe, expect, it } from 'vitest'
import { COMPACTION_STEP_BYTES } from './compaction-step.js'
import { SpanAdminClient, SpanAdminHandler, type SpanAdminHandlerDeps } from './span-admin.js'

/** Three nodes hold every range. A span's size is its width in letters times the node id. */
const RANGES: readonly Span[] = [
  { start: '', end: 'g' },
  { start: 'g', end: 'n' },
  { start: 'n', end: null },
]
const NODES = [1, 2, 3]

/** The timestamp of every snapshot. */
const NOW = 7

let clock: ManualClock
/** The nodes that claim to lead each range. */
let leaders: NodeId[][]
let down: NodeId[]
let compacted: string[]
let letterBytes: number
let freeBytes: number
let safePoint: number
let superseded: number
let onRefresh: () => void
let onCompact: () => void
let spans: SpanAdminClient
beforeEach(() => {
  clock = new ManualClock()
  leaders = [[1], [2], [1]]
  down = []
  compacted = []
  letterBytes = 1
  freeBytes = 11
  safePoint = NOW
  superseded = NOW
  onRefresh = () => {}
  onCompact = () => {}
  const stores = new Map(NODES.map((node) => [node, storeOf(node)]))
  spans = new SpanAdminClient({
    random: new SeededRandom(1),
    clock,
    nodes: () => NODES,
    refreshSafePoint() {},
    rpc: new RpcEndpoint(CLIENT_IDS_FROM, {
      isUp: () => true,
      callRpc: async (node, name, body) => {
        if (down.includes(node)) throw new CordilleraError('UNAVAILABLE')
        return stores.get(node)!.onRpc(CLIENT_IDS_FROM, name, body)
      },
    }),
  })
})

function storeOf(node: NodeId): RpcEndpoint {
  const replicas = (): Replica[] =>
    RANGES.map((descriptor, i) => ({ descriptor, isReadyLeader: leaders[i]!.includes(node) }) as Replica).reverse()
  const width = ({ start, end }: Span): number => end!.charCodeAt(0) - (start.charCodeAt(0) || 0)
  const stateStore = {
    expiries: { expiringWrites: 0 },
    safePoint: { lowestIn: () => safePoint },
    sizes: { approximateBytes: async (span: Span) => node * width(span) * letterBytes },
    garbageCollector: {
      compactionBytes: 10,
      supersededThrough: async () => superseded,
      compact: async ({ start, end }: Span) => {
        compacted.push(`${node} ${start}-${end}`)
        onCompact()
      },
    },
  }
  const rpc = new RpcEndpoint(node, { isUp: () => false, callRpc: () => expect.unreachable() })
  const storeMonitor = {
    canFlush: true,
    get freeBytes() {
      return freeBytes
    },
  }
  const snapshots = {
    open: (_at: 0, _ms: 0, done: (_: unknown, at: number) => void) => done(undefined, NOW),
    close() {},
  }
  const deps = { rpc, clock, replicas: { replicas, storeMonitor }, snapshots, stateStore }
  new SpanAdminHandler({
    ...deps,
    expired: { isDue: false },
    refreshSafePoint: () => onRefresh(),
  } as unknown as SpanAdminHandlerDeps)
  return rpc
}

function bytesOf(start: Key, end: Key, deadlineMs = 5_000): Promise<number> {
  return clock.run(spans.approximateBytes({ start, end }, deadlineMs))
}

describe('approximateBytes', () => {
  it('adds up the estimates of the leaders', async () => {
    expect(await bytesOf('a', 'z')).toBe(6 + 2 * 7 + 12)
    expect(await bytesOf('h', 'k')).toBe(2 * 3)
  })

  it('counts a range once if two nodes claim to lead it', async () => {
    leaders = [[1], [3, 2], [1]]
    expect(await bytesOf('a', 'z')).toBe(6 + 2 * 7 + 12)
  })

  it('retries until all leaders reply or the deadline passes', async () => {
    down = [2]
    clock.after(1_000, () => {
      leaders[1] = [3]
    })
    expect(await bytesOf('a', 'z')).toBe(6 + 3 * 7 + 12)
    leaders[1] = [2]
    expect(await bytesOf('a', 'g')).toBe(6)
    await expect(bytesOf('a', 'z')).rejects.toMatchObject({ code: 'UNAVAILABLE' })
  })
})

describe('compact', () => {
  it('lets small ranges share a step, on every reachable store', async () => {
    down = [2]
    await spans.compact({ start: 'b', end: 'p' })
    expect(compacted).toEqual(['1 b-p', '3 b-p'])
  })

  it('takes several steps through a large range', async () => {
    down = [2, 3]
    letterBytes = COMPACTION_STEP_BYTES / 2
    await spans.compact({ start: 'n', end: 'u' })
    expect(compacted).toEqual(['1 n-p', '1 p-r', '1 r-t', '1 t-u'])
  })

  it('begins no step after an abort', async () => {
    down = [2, 3]
    letterBytes = COMPACTION_STEP_BYTES
    const cancellation = new Cancellation()
    onCompact = () => cancellation.abort(() => new Error('aborted'))
    await spans.compact({ start: 'b', end: 'p' }, cancellation)
    expect(compacted).toEqual(['1 b-c'])
  })

  it('is refused if it could fill the disk', async () => {
    freeBytes = 10
    await expect(spans.compact({ start: 'b', end: 'p' })).rejects.toMatchObject({ code: 'DISK_FULL' })
    expect(compacted).toEqual([])
  })

  it('waits once for a held safe point, but not for ever', async () => {
    safePoint = NOW - 1
    down = [2, 3]
    letterBytes = COMPACTION_STEP_BYTES
    const startMs = clock.now()
    await clock.run(spans.compact({ start: 'b', end: 'd' }))
    expect([compacted.length, clock.now() - startMs]).toEqual([2, 5_000])
  })

  it('does not wait if nothing in the span was replaced after the safe point', async () => {
    safePoint = superseded = NOW - 1
    const startMs = clock.now()
    await clock.run(spans.compact({ start: 'b', end: 'p' }))
    expect(clock.now()).toBe(startMs)
  })

  it('refreshes the safe point', async () => {
    safePoint = NOW - 1
    onRefresh = () => {
      safePoint = NOW
    }
    const startMs = clock.now()
    await clock.run(spans.compact({ start: 'b', end: 'p' }))
    expect(clock.now() - startMs).toBeLessThan(10)
  })

  it('fails if no store is reachable', async () => {
    down = NODES
    await expect(spans.compact({ start: 'b', end: 'p' })).rejects.toMatchObject({ code: 'UNAVAILABLE' })
  })
})

it.each(['bytes', 'compact'])('"%s" refuses malformed spans, and system keys from a client', async (name) => {
  const system = { start: '', end: 'b' }
  const request = (span: unknown) => (name === 'bytes' ? span : { span, isFirst: true })
  await storeOf(1).onRpc(2, name, request(system))
  for (const span of [system, { start: 'b', end: 'a' }, { start: 'a', end: null }, 'a', null]) {
    await expect(storeOf(1).onRpc(CLIENT_IDS_FROM, name, request(span))).rejects.toMatchObject({ code: 'BAD_REQUEST' })
  }
})
