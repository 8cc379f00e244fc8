import { type Clock, CordilleraError, type Logger, type NodeId, type ReplicaId } from '@cordillera/base'
import { ENTRY_HEADER_BYTES, type Entry, EntryType, type Message, type RaftGroup } from '@cordillera/raft-core'
import { type Descriptor, entryHoldsPut, holdsPut, SYSTEM_RANGE_ID } from '@cordillera/ranges'
import type { RangeRequest, RefusedReply } from '@cordillera/rpc'
import type { Disk, FlushControl, MultiRaftLog, StateGarbageCollector } from '@cordillera/storage'
import { isQuorumOf } from '../membership.js'
import { DiskSpaceTracker, defaultReserveBytes, type SpaceLevel, type SpaceNeeds } from './disk-space-tracker.js'
import { defaultStoreHealthLimits, type StoreCondition, StoreHealth, type StoreHealthLimits } from './store-health.js'

/** When a store counts as unhealthy, or as short of space. */
export interface StoreLimits extends StoreHealthLimits {
  /** Puts are refused below this much free space, or earlier. See `SpaceLevel`. */
  readonly diskReserveBytes: number
  /** The user sets the reserve in the library, not on the command line. Errors name that option. */
  readonly isEmbedded: boolean
  /** How long a node stays unhealthy after it has kept losing its links. */
  readonly flappingHoldMs: number
}

export const defaultStoreLimits: StoreLimits = {
  ...defaultStoreHealthLimits,
  diskReserveBytes: defaultReserveBytes(Number.POSITIVE_INFINITY),
  isEmbedded: false,
  /** A node that looks well between two losses must not get its leaderships back. */
  flappingHoldMs: 60_000,
}

/** The state of a disk, as gossiped between nodes. */
export interface StoreReport {
  readonly condition: StoreCondition
  readonly space: SpaceLevel
}

interface StoreMonitorDeps {
  readonly nodeId: NodeId
  readonly clock: Clock
  readonly logger: Logger
  readonly disk: Pick<Disk, 'freeBytesNow'>
  readonly log: Pick<MultiRaftLog, 'stats' | 'probe' | 'preparedBytes' | 'unpreparedBytes' | 'roomBytes'>
  readonly flusher: Pick<FlushControl, 'unflushedBytes' | 'intentBytes' | 'isFull'>
  /** The number of flushes that have ended. */
  readonly flushes: () => number
  readonly garbageCollector: Pick<StateGarbageCollector, 'compactionBytes'>
  readonly limits: StoreLimits
  readonly links: { isUp(node: NodeId): boolean }
  readonly onChanged: (report: StoreReport) => void
  readonly onFatal: (error: CordilleraError) => void
}

const HEALTHY: StoreReport = { condition: 'healthy', space: 'ample' }
/**
 * Interval of test syncs on a slow store that is idle. Several fit into the shortest hold period,
 * so they do not delay its recovery.
 */
const PROBE_MS = 1_000
/**
 * After a write did not fit, dead values are reclaimed eagerly for this long. That outlasts the
 * pauses of a client that retries.
 */
const CRAMPED_MS = 60_000
/**
 * LevelDB rounds each level to whole MiB, so the estimate of a compaction rises in steps. Puts stop
 * this much earlier. Otherwise a step could leave no room to compact, even after deletes.
 */
const COMPACTION_SLACK_BYTES = 3 << 20
/**
 * The fraction of a log segment that is admitted on an old figure of free space. The log has
 * allocated its next segment, so this much still fits if another program has just filled the disk.
 */
const UNCHECKED_FRACTION = 1 / 4
/**
 * The room in the log that a full store never gives to clients' entries. Votes, empty entries and
 * the oracle's records need it, and a log that has to wait would stop the reads of every range.
 */
const PROTOCOL_ROOM_BYTES = 64 << 10

/**
 * Tracks the local disk, and the other nodes' disks as they report them.
 *
 * A store is healthy if its disk is fast and has ample space, and its node keeps its links. An
 * unhealthy store avoids leading, except in ranges that have no healthy quorum without it. A leader
 * applies only entries that are on its own disk, so a stalled disk would stop its ranges while its
 * heartbeats prevent an election.
 */
export class StoreMonitor {
  readonly #deps: StoreMonitorDeps
  readonly #health: StoreHealth
  readonly #space: DiskSpaceTracker
  #report = HEALTHY
  /** Unhealthy peers only. */
  readonly #peers = new Map<NodeId, StoreReport>()
  #flapping: readonly NodeId[] = []
  #isFlapping = false
  #isAnyShort = false
  #syncedAtMs: number
  #flushesSeen = 0
  #crampedUntilMs = Number.NEGATIVE_INFINITY
  /** The size of the writes that have arrived since free space was last measured or checked. */
  #uncheckedBytes = 0
  /** The size of the entries that were taken for a quorum's sake since the last measurement. */
  #neededEntryBytes = 0
  /** Asks for the ballast to be removed, so that deletes can be flushed and compacted. */
  isRoomWanted = false
  readonly counts = { writesRefused: 0, leadershipsShed: 0 }

  constructor(deps: StoreMonitorDeps) {
    this.#deps = deps
    const nowMs = deps.clock.now()
    this.#health = new StoreHealth(deps.limits, nowMs)
    this.#space = new DiskSpaceTracker(deps.limits.diskReserveBytes)
    this.#syncedAtMs = nowMs
  }

  get report(): StoreReport {
    return this.#report
  }

  /** Infinite until the first measurement. */
  get freeBytes(): number {
    return this.#space.freeBytes
  }

  get isUnhealthy(): boolean {
    return this.isDiskUnhealthy || this.#isFlapping
  }

  get isDiskUnhealthy(): boolean {
    return this.#report !== HEALTHY
  }

  get flappingHoldMs(): number {
    return this.#deps.limits.flappingHoldMs
  }

  get isShort(): boolean {
    return this.#report.space !== 'ample'
  }

  /** Whether this store or any peer is short of space. */
  get isAnyShort(): boolean {
    return this.#isAnyShort
  }

  /** Whether space is short, or was too short for a recent write. */
  get isCramped(): boolean {
    return this.isShort || this.#deps.clock.now() < this.#crampedUntilMs
  }

  get shortBytes(): number {
    return this.#space.shortBytes
  }

  /** Whether a flush fits on the disk. Without flushes, the log cannot reuse its files. */
  get canFlush(): boolean {
    return this.#space.canFlush
  }

  /** Whether writes must wait for a flush. If none fits on the disk, {@link hasRoomFor} decides. */
  get isHoldingWrites(): boolean {
    return this.#deps.flusher.isFull && this.canFlush
  }

  /** Whether a write to the log is waiting for space. */
  get isLogBlocked(): boolean {
    return this.#deps.log.stats.lacking === 'space'
  }

  /** Whether each entry of the range uses up log space that this store or a quorum cannot regain. */
  isExhausting(descriptor: Descriptor): boolean {
    return this.#isAnyShort && !(this.canFlush && this.#hasQuorumWith(descriptor, 'short', true))
  }

  /** Whether the store could receive ranges of this size and still accept values afterwards. */
  hasRoomForRanges(bytes: number): boolean {
    return this.#space.hasRoomForRanges(bytes)
  }

  /** Runs after every log sync, so it must not allocate. */
  onSync(durationMs: number): void {
    this.#health.onSync(durationMs)
    this.#syncedAtMs = this.#deps.clock.now()
  }

  onFreeBytes(freeBytes: number, ballastBytes = 0): void {
    const isLogShort = this.#deps.log.stats.spaceShort || this.isLogBlocked
    this.#uncheckedBytes = 0
    this.#neededEntryBytes = 0
    this.#space.onMeasured({ freeBytes, ballastBytes, isLogShort }, this.#needs())
    this.#refresh(this.#health.condition)
  }

  /** Looks at the disk now, because another program may have filled it since the measurement. */
  checkFreeBytes(): void {
    this.#uncheckedBytes = 0
    this.#space.onChecked(this.#deps.disk.freeBytesNow(), this.#needs())
    this.#refresh(this.#health.condition)
  }

  onTick(): void {
    const { clock, log, limits, onFatal } = this.#deps
    if (this.#health.condition === 'dead') return
    const nowMs = clock.now()
    const { writingForMs: waitingMs, lacking } = log.stats
    // A lack of space or descriptors moves leaderships away, but must not stop the store.
    const writingForMs = lacking ? Math.min(waitingMs, limits.deadSyncMs - 1) : waitingMs
    const flushes = this.#deps.flushes()
    const condition = this.#health.check(nowMs, writingForMs, this.isHoldingWrites && flushes === this.#flushesSeen)
    this.#flushesSeen = flushes
    this.#space.onAccepted(this.#needs())
    this.#refresh(condition)
    if (condition === 'dead') onFatal(stalledDiskError(writingForMs))
    else if (condition !== 'healthy' && writingForMs === 0 && nowMs - this.#syncedAtMs >= PROBE_MS) log.probe()
  }

  onPeer(node: NodeId, report: StoreReport): void {
    const known = this.#peers.get(node) ?? HEALTHY
    if (known.condition === report.condition && known.space === report.space) return
    this.#deps.logger.info('peer-store', { node, ...report })
    if (isHealthy(report)) this.#peers.delete(node)
    else this.#peers.set(node, report)
    this.#refreshAnyShort()
  }

  /** Replaces the list of nodes that keep losing their links. It may include this one. */
  onFlapping(nodes: readonly NodeId[]): void {
    this.#flapping = nodes
    this.#isFlapping = nodes.includes(this.#deps.nodeId)
  }

  forgetPeer(node: NodeId): void {
    if (this.#peers.delete(node)) this.#refreshAnyShort()
  }

  isHealthy(node: NodeId): boolean {
    return node === this.#deps.nodeId ? !this.isUnhealthy : !this.#peers.has(node) && !this.#flapping.includes(node)
  }

  /** Whether slow syncs or flushes are all that is wrong with the node. Too many writes can cause those. */
  isOnlySlow(node: NodeId): boolean {
    const { condition, space } = node === this.#deps.nodeId ? this.#report : (this.#peers.get(node) ?? HEALTHY)
    return (condition === 'slow' || condition === 'stalled') && space === 'ample' && !this.#flapping.includes(node)
  }

  /** Whether the other connected, healthy stores form a quorum of the range. */
  canLeave(descriptor: Descriptor, leaver = this.#deps.nodeId): boolean {
    const { nodeId, links } = this.#deps
    const isConnected = (node: NodeId): boolean => node === nodeId || links.isUp(node)
    return this.#isQuorum(descriptor, (node) => node !== leaver && isConnected(node) && this.isHealthy(node))
  }

  /** Whether the node would decline the range's leadership, as {@link accepts} does here. */
  wouldDecline(descriptor: Descriptor, node: NodeId): boolean {
    return !this.isHealthy(node) && this.canLeave(descriptor, node)
  }

  /**
   * Returns false if the leader must refuse a write, because no quorum has space for it. The system
   * range is exempt, since the cluster needs it to recover.
   */
  hasRoomFor({ core, descriptor }: { core: RaftGroup; descriptor: Descriptor }, request: RangeRequest): boolean {
    if (request.kind !== 'write' || core.role !== 'leader' || descriptor.rangeId === SYSTEM_RANGE_ID) return true
    const { block } = request
    this.#uncheckedBytes += block.length
    if (this.#uncheckedBytes > UNCHECKED_FRACTION * this.#deps.log.preparedBytes) this.checkFreeBytes()
    const fits = this.#space.neededFor(block.length) <= this.freeBytes
    if (this.#isAnyShort || !fits) {
      const hasValue = holdsPut(block)
      if (hasValue && !fits) this.#crampedUntilMs = this.#deps.clock.now() + CRAMPED_MS
      if (!this.#hasQuorumWith(descriptor, hasValue ? 'ample' : 'short', fits)) {
        this.counts.writesRefused += request.count
        return false
      }
    }
    this.#space.onAdmitted(block.length)
    return true
  }

  /** The answer to a request that {@link hasRoomFor} has refused. */
  fullReply(request: RangeRequest): RefusedReply {
    const { nodeId, limits } = this.#deps
    const reply: RefusedReply = { kind: 'refused', reason: 'disk-full', leader: nodeId, descriptors: [] }
    const writeBytes = request.kind === 'write' ? request.block.length : 0
    const neededBytes = Math.ceil(Math.max(this.#space.ampleBytes, this.#space.neededFor(writeBytes)))
    const { freeBytes } = this
    if (freeBytes >= neededBytes) return reply
    const { diskReserveBytes: reserveBytes, isEmbedded } = limits
    return { ...reply, shortage: { freeBytes, neededBytes, reserveBytes, isEmbedded } }
  }

  /**
   * Returns false if the message should be dropped. An unhealthy store declines a leadership that
   * it would give away again. It also drops entries that it has no space for, and the leader
   * resends them. As the disk fills up, puts are dropped before deletes.
   */
  accepts({ descriptor }: { descriptor: Descriptor }, message: Message): boolean {
    if (!this.isUnhealthy) return true
    if (message.kind === 'timeout-now') return !this.canLeave(descriptor)
    if (this.canFlush || message.kind !== 'append-request' || descriptor.rangeId === SYSTEM_RANGE_ID) return true
    const { entries } = message
    // A new leader serves no read until its empty entry is committed.
    if (entries.every(({ type }) => type === EntryType.empty)) return true
    const hasValue = entries.some(holdsValue)
    if (!hasValue && this.#report.space !== 'out') return true
    // Reads also wait for the entries before that one, and for proposed writes of their keys. If the
    // range has no quorum with space, its leader refuses new writes, so the backlog cannot grow.
    return !this.#hasQuorumWith(descriptor, hasValue ? 'ample' : 'short', false) && this.#tryTakeRoom(entries)
  }

  #tryTakeRoom(entries: readonly Entry[]): boolean {
    const { log } = this.#deps
    // The free space says nothing if the log has met a quota.
    const freeBytes = log.stats.spaceShort || this.isLogBlocked ? 0 : this.freeBytes
    const neededBytes = entries.reduce((sum, { bytes }) => sum + bytes.length, this.#neededEntryBytes)
    if (neededBytes + PROTOCOL_ROOM_BYTES > log.roomBytes + freeBytes) return false
    this.#neededEntryBytes = neededBytes
    return true
  }

  /** Returns true if no voter lacks space, or if the connected voters with space form a quorum. */
  #hasQuorumWith(descriptor: Descriptor, level: 'ample' | 'short', fitsHere: boolean): boolean {
    const { nodeId } = this.#deps
    const lacksSpace = (node: NodeId): boolean => {
      const { space } = node === nodeId ? this.#report : (this.#peers.get(node) ?? HEALTHY)
      const isShort = space === 'short' || (node === nodeId && !fitsHere)
      return space === 'out' || (isShort && level === 'ample')
    }
    if (!descriptor.replicas.some((member) => member.type !== 'learner' && lacksSpace(member.nodeId))) return true
    return this.#isQuorum(descriptor, (node) => (node === nodeId || this.#deps.links.isUp(node)) && !lacksSpace(node))
  }

  #needs(): SpaceNeeds {
    const { unflushedBytes, intentBytes } = this.#deps.flusher
    const { compactionBytes } = this.#deps.garbageCollector
    return {
      unflushedBytes: unflushedBytes + intentBytes,
      compactionBytes: compactionBytes + Math.min(compactionBytes, COMPACTION_SLACK_BYTES),
      segmentBytes: this.#deps.log.unpreparedBytes,
    }
  }

  #isQuorum(descriptor: Descriptor, holds: (node: NodeId) => boolean): boolean {
    const nodeOf = (voter: ReplicaId): NodeId =>
      descriptor.replicas.find(({ replicaId }) => replicaId === voter)?.nodeId ?? 0
    return isQuorumOf(descriptor, (voter) => holds(nodeOf(voter)))
  }

  #refresh(condition: StoreCondition): void {
    const { level: space } = this.#space
    const before = this.#report
    if (before.condition === condition && before.space === space) return
    this.#report = condition === 'healthy' && space === 'ample' ? HEALTHY : { condition, space }
    this.#refreshAnyShort()
    const { logger, onChanged } = this.#deps
    const fields = { ...this.#report, before, freeBytes: this.freeBytes, holdMs: this.#health.holdMs }
    if (this.isDiskUnhealthy) logger.warn('store-unhealthy', fields)
    else logger.info('store-healthy', fields)
    onChanged(this.#report)
  }

  #refreshAnyShort(): void {
    this.#isAnyShort = this.isShort || [...this.#peers.values()].some(({ space }) => space !== 'ample')
  }
}

function isHealthy({ condition, space }: StoreReport): boolean {
  return condition === 'healthy' && space === 'ample'
}

function holdsValue({ type, bytes }: Entry): boolean {
  return type === EntryType.command && entryHoldsPut(bytes, ENTRY_HEADER_BYTES)
}

function stalledDiskError(writingForMs: number): CordilleraError {
  const seconds = Math.round(writingForMs / 1_000)
  const detail = `a sync of the Raft log has not returned for ${seconds} s; the disk does not answer`
  return new CordilleraError('DISK_FAILED', { detail, details: { isStalled: true } })
}
