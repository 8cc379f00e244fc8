import { type CordilleraError, silentLogger } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { ENTRY_HEADER_BYTES, type Entry, EntryType, sealEntry } from '@cordillera/raft-core'
import { checkWriteBlock, type Descriptor, joinBlocks, WriteBlockBuilder } from '@cordillera/ranges'
import type { RangeRequest } from '@cordillera/rpc'
import { describe, expect, it } from 'vitest'
import type { Replica } from '../replica.js'
import { defaultStoreLimits, StoreMonitor, type StoreReport } from './store-monitor.js'

const RESERVE = 1_000

const descriptorOf = (rangeId: number, nodes: readonly number[]): Descriptor => ({
  rangeId,
  start: 'a',
  end: 'b',
  epoch: { version: 1, confVersion: 1 },
  replicas: nodes.map((nodeId) => ({ nodeId, replicaId: 10 * rangeId + nodeId, type: 'voter' })),
})

const on = (rangeId: number): Replica => ({ descriptor: descriptorOf(rangeId, [1, 2, 3]) }) as unknown as Replica

const writeOf = (builder: WriteBlockBuilder): RangeRequest => {
  const block = builder.take()
  return { kind: 'write', rangeId: 2, count: checkWriteBlock(block).count, block }
}
const PUT = writeOf(new WriteBlockBuilder(1).delete(1, 'k').put(2, 'k', Buffer.from('v')))
const DELETE = writeOf(new WriteBlockBuilder(1).delete(1, 'k', { ifVersion: 3 }).delete(2, 'l'))
const EMPTY = sealEntry(1, 1, EntryType.empty, new Uint8Array(ENTRY_HEADER_BYTES))
const READ: RangeRequest = { kind: 'read', rangeId: 2, epochVersion: 1, at: 0, byFollower: false, keys: ['k'] }

function entryOf(request: RangeRequest): Entry {
  const block = request.kind === 'write' ? request.block : expect.fail('a write')
  return sealEntry(1, 1, EntryType.command, joinBlocks(ENTRY_HEADER_BYTES, 5, [block]))
}

/** The cluster as node 1 sees it. */
class MonitorFixture {
  readonly clock = new ManualClock()
  readonly down = new Set<number>()
  readonly reports: StoreReport[] = []
  readonly dead: CordilleraError[] = []
  probes = 0
  readonly stats = { writingForMs: 0, spaceShort: false, lacking: undefined as string | undefined }
  readonly flusher = { unflushedBytes: 0, intentBytes: 0, isFull: false }
  flushes = 0
  readonly monitor = new StoreMonitor({
    nodeId: 1,
    clock: this.clock,
    logger: silentLogger,
    disk: { freeBytesNow: () => Number.POSITIVE_INFINITY },
    log: {
      preparedBytes: 1 << 20,
      probe: () => {
        this.probes++
      },
      unpreparedBytes: 0,
      roomBytes: 1 << 20,
      stats: this.stats as never,
    },
    limits: { ...defaultStoreLimits, diskReserveBytes: RESERVE },
    links: { isUp: (node) => !this.down.has(node) },
    flusher: this.flusher,
    flushes: () => this.flushes,
    garbageCollector: { compactionBytes: 0 },
    onChanged: (report) => this.reports.push(report),
    onFatal: (error) => this.dead.push(error),
  })

  async ticks(count: number, writing: boolean): Promise<void> {
    for (let i = 0; i < count; i++) {
      this.stats.writingForMs = writing ? this.stats.writingForMs + 100 : 0
      this.clock.after(100, () => this.monitor.onTick())
      await this.clock.next()
    }
  }

  takes(request: RangeRequest, nodes: readonly number[] = [1, 2, 3], role = 'leader'): boolean {
    const replica = { core: { role }, descriptor: descriptorOf(request.rangeId, nodes) } as unknown as Replica
    return this.monitor.hasRoomFor(replica, request)
  }

  appends(entries: readonly Entry[], rangeId = 2): boolean {
    const header = { from: 2, to: 1, term: 1, prevIndex: 0, prevTerm: 0, commitIndex: 0 }
    return this.monitor.accepts(on(rangeId), { kind: 'append-request', ...header, entries })
  }

  peer(node: number, space: StoreReport['space'], condition: StoreReport['condition'] = 'healthy'): void {
    this.monitor.onPeer(node, { condition, space })
  }
}

describe('disk space', () => {
  it('refuses a put that would not fit, with figures, although small ones still fit', () => {
    const w = new MonitorFixture()
    const large = writeOf(new WriteBlockBuilder(1).put(1, 'k', Buffer.alloc(RESERVE)))
    w.monitor.onFreeBytes(3 * RESERVE)
    expect([w.takes(large, [1]), w.takes(PUT, [1]), w.takes(large)]).toEqual([false, true, true])
    expect([w.monitor.isShort, w.monitor.isCramped]).toEqual([false, true])
    expect(w.monitor.fullReply(large).shortage).toMatchObject({ freeBytes: 3 * RESERVE, reserveBytes: RESERVE })
  })

  it('counts the puts that it has admitted until the next measurement', () => {
    const w = new MonitorFixture()
    const large = writeOf(new WriteBlockBuilder(1).put(1, 'k', Buffer.alloc(RESERVE)))
    w.monitor.onFreeBytes(6 * RESERVE)
    expect([w.takes(large, [1]), w.takes(large, [1]), w.takes(DELETE, [1])]).toEqual([true, false, true])
    w.monitor.onFreeBytes(6 * RESERVE)
    expect(w.takes(large, [1])).toBe(true)
  })

  it('refuses puts, but not deletes or reads, if no quorum has space', () => {
    const w = new MonitorFixture()
    expect(w.takes(PUT)).toBe(true)
    w.monitor.onFreeBytes(RESERVE - 1)
    expect(w.takes(PUT)).toBe(true)
    w.peer(2, 'short')
    expect(w.takes(PUT)).toBe(false)
    expect(w.takes(DELETE)).toBe(true)
    expect(w.takes(READ)).toBe(true)
    expect(w.takes({ ...PUT, rangeId: 1 })).toBe(true)
    expect(w.takes(PUT, [1, 2, 3], 'follower')).toBe(true)
    expect(w.monitor.counts.writesRefused).toBe(2)
    w.peer(2, 'ample')
    expect(w.takes(PUT)).toBe(true)
  })

  it('refuses puts on a nearly full store that is alone or needed for the quorum', () => {
    const w = new MonitorFixture()
    w.monitor.onFreeBytes(RESERVE / 2)
    expect(w.takes(PUT, [1])).toBe(false)
    expect(w.takes(PUT)).toBe(true)
    w.down.add(3)
    expect(w.takes(PUT)).toBe(false)
    w.monitor.onFreeBytes(10 * RESERVE)
    expect(w.takes(PUT)).toBe(true)
  })

  it('counts writes accepted since the last measurement', async () => {
    const w = new MonitorFixture()
    w.monitor.onFreeBytes(10 * RESERVE)
    expect(w.takes(PUT, [1])).toBe(true)
    w.flusher.unflushedBytes = 4 * RESERVE
    await w.ticks(1, false)
    expect(w.takes(PUT, [1])).toBe(false)
    w.flusher.unflushedBytes = 0
    await w.ticks(1, false)
    expect(w.takes(PUT, [1])).toBe(false)
    w.monitor.onFreeBytes(6 * RESERVE)
    expect(w.takes(PUT, [1])).toBe(true)
  })

  it('refuses deletes once space has run out', () => {
    const w = new MonitorFixture()
    w.monitor.onFreeBytes(0)
    w.peer(3, 'out')
    expect(w.takes(DELETE)).toBe(false)
    w.monitor.onFreeBytes(RESERVE / 2)
    expect(w.takes(DELETE)).toBe(true)
  })

  it("drops clients' entries once space has run out, but not those of the protocol", () => {
    const w = new MonitorFixture()
    w.monitor.onFreeBytes(0)
    expect([w.appends([entryOf(DELETE)]), w.appends([entryOf(DELETE), EMPTY])]).toEqual([false, false])
    expect([w.appends([entryOf(PUT)], 1), w.appends([]), w.appends([EMPTY])]).toEqual([true, true, true])
    w.monitor.onFreeBytes(RESERVE / 2)
    expect(w.appends([entryOf(DELETE)])).toBe(true)
  })

  it('accepts deletes but no values from other leaders while only the ballast is left', () => {
    const w = new MonitorFixture()
    w.monitor.onFreeBytes(0, RESERVE)
    expect([w.appends([entryOf(PUT)]), w.appends([entryOf(DELETE)])]).toEqual([false, true])
  })

  it('takes the entries that cannot commit without it, as far as its log has room', () => {
    const w = new MonitorFixture()
    const large = entryOf(writeOf(new WriteBlockBuilder(1).put(1, 'k', Buffer.alloc(500_000))))
    w.monitor.onFreeBytes(0)
    expect(w.appends([large])).toBe(false)
    w.down.add(3)
    expect([w.appends([large]), w.appends([large]), w.appends([entryOf(PUT), EMPTY])]).toEqual([true, false, true])
    w.monitor.onFreeBytes(0)
    expect(w.appends([large])).toBe(true)
  })

  it('counts both halves of a joint configuration', () => {
    const w = new MonitorFixture()
    const types = ['voter', 'incoming', 'outgoing', 'voter'] as const
    const replicas = types.map((type, i) => ({ nodeId: i + 1, replicaId: i + 1, type }))
    const descriptor = { ...descriptorOf(2, []), replicas }
    w.peer(2, 'short')
    w.peer(4, 'short')
    expect(w.monitor.hasRoomFor({ core: { role: 'leader' }, descriptor } as unknown as Replica, PUT)).toBe(false)
  })
})

describe('store health', () => {
  it('tells a store that is only slow from one with other trouble', async () => {
    const w = new MonitorFixture()
    await w.ticks(12, true)
    w.peer(2, 'ample', 'slow')
    w.peer(3, 'short', 'slow')
    w.peer(4, 'ample', 'slow')
    w.monitor.onFlapping([4])
    expect([1, 2, 3, 4, 5].filter((node) => w.monitor.isOnlySlow(node))).toEqual([1, 2])
  })

  it('gives up leaderships only if the other healthy, connected stores form a quorum', async () => {
    const w = new MonitorFixture()
    const range = descriptorOf(2, [1, 2, 3])
    await w.ticks(12, true)
    expect(w.reports).toEqual([{ condition: 'stalled', space: 'ample' }])
    expect(w.monitor.isUnhealthy).toBe(true)
    const handOver = { kind: 'timeout-now', from: 1, to: 2, term: 1 } as const
    expect(w.monitor.accepts(on(2), handOver)).toBe(false)
    expect(w.monitor.canLeave(range)).toBe(true)
    w.down.add(2)
    expect(w.monitor.canLeave(range)).toBe(false)
    expect(w.monitor.accepts(on(2), handOver)).toBe(true)
    w.down.clear()
    w.peer(3, 'ample', 'slow')
    expect(w.monitor.canLeave(range)).toBe(false)
    expect(w.monitor.canLeave(descriptorOf(2, [1]))).toBe(false)
    w.monitor.forgetPeer(3)
    expect(w.monitor.canLeave(range)).toBe(true)
  })

  it('probes an idle unhealthy store, and stops one whose sync hangs', async () => {
    const w = new MonitorFixture()
    await w.ticks(12, true)
    w.monitor.onSync(1_200)
    await w.ticks(35, false)
    expect(w.probes).toBeGreaterThanOrEqual(2)
    await w.ticks(400, true)
    expect(w.dead).toMatchObject([{ code: 'DISK_FAILED', details: { isStalled: true } }])
  })

  it('reports a stall but does not stop while the log waits for a file descriptor', async () => {
    const w = new MonitorFixture()
    w.stats.lacking = 'descriptors'
    await w.ticks(1_000, true)
    expect([w.monitor.report.condition, w.dead]).toEqual(['stalled', []])
  })
})

describe('a full memtable', () => {
  it('leaves the store healthy for as long as flushes keep ending', async () => {
    const w = new MonitorFixture()
    w.flusher.isFull = true
    for (; w.flushes < 10; w.flushes++) await w.ticks(90, false)
    expect(w.reports).toEqual([])
  })

  it('makes the store slow while one flush is stuck, and for a hold period afterwards', async () => {
    const w = new MonitorFixture()
    w.flusher.isFull = true
    await w.ticks(600, false)
    expect([w.reports, w.dead]).toEqual([[{ condition: 'slow', space: 'ample' }], []])
    w.flusher.isFull = false
    const syncFor = async (seconds: number): Promise<boolean> => {
      for (let i = 0; i < seconds; i++) {
        w.monitor.onSync(1)
        await w.ticks(10, false)
      }
      return w.monitor.isUnhealthy
    }
    expect([await syncFor(5), await syncFor(5)]).toEqual([true, false])
  })
})
