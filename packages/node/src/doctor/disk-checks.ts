import {
  estimatedDuration,
  type Finding,
  finding,
  mebibytes,
  type NodeId,
  roughDuration,
  tryAdviceAfterBug,
} from '@cordillera/base'
import { SYSTEM_RANGE_ID } from '@cordillera/ranges'
import { isMajority } from '@cordillera/replicas'
import { type HealthStatsReport, SLOWDOWNS_WINDOW_MS } from '../health-stats/health-stats-report.js'
import { SAMPLES } from '../health-stats/link-monitor.js'
import type { DoctorInput } from './doctor-input.js'

/** Leaves time to add space. The alert `CordilleraDiskFilling` looks equally far ahead. */
const FILLING_MS = 4 * 3_600_000
/** After a restart, the failure before it is a warning at first, and then a note. */
const FAILURE_WARNS_MS = 15 * 60_000
/** A day, so that an administrator still sees in the morning what failed at night. */
const FAILURE_SHOWN_MS = 24 * 3_600_000
/**
 * A disk lags if its syncs take this many times as long as those of other machines. Below `msMin`,
 * the difference may just be that between two kinds of sound disks.
 */
const LAGGING_SYNC = { factor: 10, msMin: 50 }
/** This many recent slowdowns are a finding. A sound disk may have one or two. */
const SLOWDOWNS_MIN = 3

export function* checkDiskSpace(input: DoctorInput): Iterable<Finding> {
  for (const { nodeId, store, healthStats } of input.reports) {
    const { freeBytes, neededBytes, fillBytesPerSec } = healthStats.disk
    if (freeBytes === null) continue
    const nodes = [nodeId]
    // A full disk refuses deletes too.
    const otherwise = store.space === 'out' ? '' : '; or delete keys, or add a node'
    const next = `free space on the disk of ${input.nameOf(nodeId)} or enlarge it${otherwise}`
    const leftMs = (Math.max(0, freeBytes - neededBytes) / fillBytesPerSec) * 1_000
    if (store.space !== 'ample') {
      const ranges = rangesWithoutRoom(input, nodeId)
      const effect = ranges.length > 0 ? 'Puts fail with DISK_FULL.' : 'The other nodes still accept puts.'
      yield finding({
        code: 'DISK_FULL',
        severity: ranges.length > 0 || store.space === 'out' ? 'critical' : 'warning',
        title: `The disk of node ${nodeId} is ${store.space === 'out' ? 'full' : 'nearly full'}`,
        cause: `${mebibytes(freeBytes)} is free, and the node needs well over ${mebibytes(neededBytes)}. ${effect}`,
        next,
        nodes,
        ranges,
        since: unhealthySince(input, healthStats),
      })
    } else if (leftMs < FILLING_MS) {
      const title = `The disk of node ${nodeId} will be full in ${estimatedDuration(leftMs)}`
      const cause = `${mebibytes(freeBytes)} is free, and free space shrinks by ${mebibytes(fillBytesPerSec * 60)} a minute.`
      yield finding({ code: 'DISK_FILLING', severity: 'warning', title, cause, next, nodes })
    }
  }
}

/** The node's ranges that refuse puts. The system range never does. */
function rangesWithoutRoom(input: DoctorInput, nodeId: NodeId): number[] {
  const { descriptors, reports } = input.view
  const hasRoom = (id: NodeId): boolean => !input.isDown(id) && (reports.get(id)?.store.space ?? 'ample') === 'ample'
  return descriptors
    .filter(
      ({ rangeId, replicas }) => rangeId !== SYSTEM_RANGE_ID && replicas.some((replica) => replica.nodeId === nodeId),
    )
    .filter((descriptor) => !isMajority(descriptor, (replica) => hasRoom(replica.nodeId)))
    .map(({ rangeId }) => rangeId)
}

export function* checkDiskSpeed(input: DoctorInput): Iterable<Finding> {
  for (const { nodeId, store, healthStats, fsyncP99Ms } of input.reports) {
    if (store.condition === 'healthy') continue
    const isSlow = store.condition === 'slow'
    const { syncMs } = healthStats.disk
    yield finding({
      code: isSlow ? 'DISK_SLOW' : 'DISK_STALLED',
      severity: isSlow ? 'warning' : 'critical',
      title: `The disk of node ${nodeId} ${isSlow ? 'is slow' : 'has stalled'}`,
      cause: isSlow
        ? `Its log syncs (up to ${roughDuration(Math.max(syncMs, fsyncP99Ms))}) or its flushes to LevelDB took too long, so its leaders step down where others can take over.`
        : `A sync of its log has not returned for ${roughDuration(syncMs)}. Its leaders step down, and it stops if this lasts.`,
      next: slowDiskAdvice(input, nodeId),
      nodes: [nodeId],
      since: unhealthySince(input, healthStats),
    })
  }
}

/** Finds a disk that stalls now and then, and looks healthy in between. */
export function* checkDiskSlowdowns(input: DoctorInput): Iterable<Finding> {
  for (const { nodeId, store, healthStats } of input.reports) {
    const { slowdowns } = healthStats.disk
    if (store.condition !== 'healthy' || slowdowns < SLOWDOWNS_MIN) continue
    yield finding({
      code: 'DISK_SLOW',
      severity: 'warning',
      title: `The disk of node ${nodeId} keeps slowing down`,
      cause: `It was slow or stalled ${slowdowns} times in the last ${roughDuration(SLOWDOWNS_WINDOW_MS)}. Flushes and compactions may be using up its bandwidth.`,
      next: slowDiskAdvice(input, nodeId),
      nodes: [nodeId],
    })
  }
}

/** Finds a disk that is too quick to cost its node the leaderships, and yet delays their writes. */
export function* checkLaggingDisks(input: DoctorInput): Iterable<Finding> {
  for (const { nodeId, store, healthStats, fsyncP50Ms } of input.reports) {
    // The median is slow to follow a repair, but the last sync shows it at once.
    const syncMs = Math.min(fsyncP50Ms, healthStats.disk.syncMs)
    // A busy process is late to notice that a sync has ended.
    if (store.condition !== 'healthy' || syncMs < LAGGING_SYNC.msMin || healthStats.busySeconds > SAMPLES / 2) continue
    const others = input.reports
      .filter((other) => input.machineOf(other.nodeId) !== input.machineOf(nodeId) && other.fsyncP50Ms > 0)
      .map((other) => other.fsyncP50Ms)
      .sort((a, b) => a - b)
    const usualMs = others[Math.floor((others.length - 1) / 2)]
    if (usualMs === undefined || syncMs < LAGGING_SYNC.factor * usualMs) continue
    yield finding({
      code: 'DISK_SLOW',
      severity: 'warning',
      title: `The disk of node ${nodeId} is much slower than the others`,
      cause: `Syncs of its log typically take ${roughDuration(fsyncP50Ms)}, against ${roughDuration(Math.max(1, usualMs))} on other machines. Its leaders do not step down for this, and their writes wait for the disk.`,
      next: slowDiskAdvice(input, nodeId),
      nodes: [nodeId],
    })
  }
}

function slowDiskAdvice(input: DoctorInput, nodeId: NodeId): string {
  return `check the disk: iostat -x 1; if writes use up its bandwidth, write less or get a faster disk; otherwise cordillera node drain ${input.machineOf(nodeId)}, and repair it`
}

function unhealthySince(input: DoctorInput, { disk }: HealthStatsReport): string {
  return input.timeAgo(disk.unhealthyForMs ?? 0)
}

export function* checkLastExits(input: DoctorInput): Iterable<Finding> {
  for (const { nodeId, healthStats } of input.reports) {
    const { lastFailure, uptimeMs } = healthStats
    if (lastFailure === null || uptimeMs >= FAILURE_SHOWN_MS) continue
    yield finding({
      code: 'STORE_STOPPED',
      severity: uptimeMs < FAILURE_WARNS_MS ? 'warning' : 'info',
      title: `Node ${nodeId} stopped after a fault, and is running again`,
      cause: `${lastFailure.code}: ${lastFailure.detail}`,
      next:
        tryAdviceAfterBug(lastFailure.code) ??
        `check the disk and the log of ${input.nameOf(nodeId)}; if it stops again, replace the node`,
      nodes: [nodeId],
      since: lastFailure.at,
    })
  }
}
