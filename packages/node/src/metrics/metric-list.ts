import type { DiskUse, RebalanceStatus } from '@cordillera/api'
import { countInternalErrors } from '@cordillera/base'
import { isOnHold, RESOURCES } from '@cordillera/placement'
import { TIMESTAMPS_PER_MS } from '@cordillera/ranges'
import type { SpaceLevel, StoreCondition } from '@cordillera/replicas'
import type { HealthContext } from '../health-context.js'
import type { NodeHealthStats } from '../health-stats/node-health-stats.js'
import type { ReplicaCounts } from './replica-status-counter.js'
import type { StoreSizeCache } from './store-size-cache.js'

export interface MetricSources
  extends Pick<
    HealthContext,
    | 'platform'
    | 'protocol'
    | 'links'
    | 'log'
    | 'stateStore'
    | 'storeMonitor'
    | 'resources'
    | 'replicas'
    | 'router'
    | 'timestamps'
    | 'operations'
    | 'watches'
    | 'reachability'
    | 'upgrades'
    | 'backups'
  > {
  readonly replicaCounts: ReplicaCounts
  readonly healthStats: NodeHealthStats
  readonly sizes: StoreSizeCache
  /** Only on the node of the placement driver. */
  readonly rebalance: Pick<RebalanceStatus, 'moves' | 'bytes' | 'stalledMs'> | undefined
}

interface Metric<Name extends string> {
  readonly name: Name
  readonly type: 'counter' | 'gauge'
  readonly help: string
  readonly read: (sources: MetricSources) => number
}

const CONDITIONS: Readonly<Record<StoreCondition, number>> = { healthy: 0, slow: 1, stalled: 2, dead: 3 }
const LEVELS: Readonly<Record<SpaceLevel, number>> = { ample: 0, short: 1, out: 2 }
const DISK_USES = 'data history changes expiries idempotency stateLog raftLog spareSegments reserved'.split(
  ' ',
) as (keyof DiskUse)[]

const logStat = fieldOf(({ log }) => log.stats)
const stateStat = fieldOf(({ stateStore }) => stateStore.stats)
const replicaCount = fieldOf(({ replicas }) => replicas.counts)
const linkStat = fieldOf(({ links }) => links.stats)
const routerStat = fieldOf(({ router }) => router.stats)
const contention = fieldOf(({ router }) => router.contention.totals)
const statusCount = fieldOf(({ replicaCounts }) => replicaCounts)
const healthStat = fieldOf(({ healthStats }) => healthStats)
const rebalanceStat = fieldOf(({ rebalance }) => rebalance ?? { moves: 0, bytes: 0, stalledMs: 0 })
const feedStat = fieldOf(({ watches }) => watches.feed)

/**
 * The published metrics. The server adds the prefix `cordillera_`. Units are seconds and bytes,
 * and nothing is per range. A metric with labels has one adjacent entry for each series.
 */
export const NODE_METRICS = [
  counter('log_bytes_total', 'Bytes written to the Raft log', logStat('bytes')),
  counter('internal_errors_total', 'Bugs in the engine that failed a request or a background task', ({ platform }) =>
    countInternalErrors(platform.logger),
  ),

  gauge(
    'store_health',
    'Health of the disk: 0 healthy, 1 slow, 2 stalled, 3 dead',
    ({ storeMonitor }) => CONDITIONS[storeMonitor.report.condition],
  ),
  gauge(
    'store_space',
    'Free disk space: 0 enough, 1 puts are refused, 2 all client writes are refused',
    ({ storeMonitor }) => LEVELS[storeMonitor.report.space],
  ),
  gauge(
    'store_free_bytes',
    'Free space on the file system of the data directory',
    ({ storeMonitor }) => storeMonitor.freeBytes,
  ),
  gauge('store_size_bytes', 'Size of the file system of the data directory', ({ sizes }) => sizes.diskBytes),
  gauge('store_data_bytes', 'Estimated size of the stored keys and values', ({ sizes }) => sizes.dataBytes),
  ...DISK_USES.map((use) =>
    gauge(`store_used_bytes{use="${use}"}`, 'Estimated bytes on disk, by use', ({ sizes }) => sizes.used?.[use] ?? 0),
  ),
  counter(
    'writes_refused_disk_full_total',
    'Writes refused by leaders on this node because disks were nearly full',
    ({ storeMonitor }) => storeMonitor.counts.writesRefused,
  ),

  gauge(
    'state_unflushed_bytes',
    'Size of the memtables: writes that are not in the state database yet',
    ({ stateStore }) => stateStore.flusher.unflushedBytes,
  ),
  counter('state_slow_reads_total', 'Point reads that used the thread pool', stateStat('slowReads')),
  counter('row_cache_hits_total', 'Pages of scans that came from the row cache', stateStat('rowCacheHits')),
  counter('row_cache_misses_total', 'Pages of scans that the row cache lacked', stateStat('rowCacheMisses')),
  gauge(
    'row_cache_bytes',
    'Memory of the rows that are cached for reads',
    ({ stateStore }) => stateStore.rowCacheBytes,
  ),
  gauge('safe_point_age_seconds', 'Time from the oldest readable version to the newest one', safePointAgeSeconds),

  gauge('replicas', 'Active replicas on this node', ({ replicas }) => replicas.size),
  gauge('leaders', 'Replicas that lead their ranges', statusCount('leaders')),
  gauge('quiescent_replicas', 'Idle replicas that send no heartbeats', statusCount('quiescent')),
  gauge(
    'replicas_quarantined',
    'Damaged, failed or abandoned replicas, which neither vote nor answer',
    ({ replicas }) => replicas.registry.quarantined.size,
  ),
  gauge(
    'replicas_without_leader',
    'Replicas that have had no reachable leader for 10 seconds',
    statusCount('withoutLeader'),
  ),
  gauge('ranges_unreachable', 'Ranges whose leader this node cannot reach', ({ reachability }) =>
    reachability.countUnreachable(),
  ),
  gauge(
    'ranges_under_replicated',
    'Ranges led by this node that have too few reachable voters',
    statusCount('underReplicated'),
  ),
  gauge(
    'ranges_zone_loss_unsafe',
    'Ranges led by this node that have their majority in one zone or on one host',
    statusCount('zoneLossUnsafe'),
  ),
  gauge(
    'replica_lag_entries',
    'Largest lag of a follower in the ranges that this node leads',
    statusCount('lagEntriesMax'),
  ),
  counter(
    'replicas_diverged_total',
    'Scrubs by this node that found replicas with different data',
    ({ operations }) => operations.scrubber.counts.diverged,
  ),
  gauge(
    'damage_incidents',
    'Times that this node found damaged data in the last 24 hours',
    healthStat('damageIncidents'),
  ),
  counter(
    'output_lines_dropped_total',
    'Log and audit lines that could not be written',
    ({ platform }) => platform.logLinesDropped?.() ?? 0,
  ),

  counter('raft_messages_sent_total', 'Raft messages sent', replicaCount('raftMessagesSent')),
  counter('leader_changes_total', 'Elections won by replicas on this node', replicaCount('leaderChanges')),
  counter('snapshots_sent_total', 'Raft snapshots sent', replicaCount('snapshotsSent')),
  counter('snapshots_installed_total', 'Raft snapshots installed', replicaCount('snapshotsInstalled')),
  counter('snapshot_bytes_sent_total', 'Bytes of Raft snapshots sent', replicaCount('snapshotBytesSent')),

  gauge('ranges_unstable', 'Ranges on this node with 4 or more elections in 15 minutes', healthStat('rangesUnstable')),
  gauge(
    'clock_offset_seconds',
    'How far the clock is ahead of the median of the cluster',
    ({ healthStats }) => healthStats.clockMonitor.offsetMs / 1_000,
  ),
  gauge(
    'event_loop_lag_seconds',
    'Timers were at least this late in 5 of the last 10 seconds',
    ({ healthStats }) => healthStats.eventLoopLagMs / 1_000,
  ),
  ...RESOURCES.map((resource) =>
    gauge(
      `utilization_ratio{resource="${resource}"}`,
      'Fraction of the last seconds in which the CPU worked (full from 0.8), or the link or disk had a queue (full from 0.5)',
      ({ resources }) => resources.utilization[resource],
    ),
  ),

  gauge(
    'memory_used_bytes',
    'Memory used by the control group, without the file cache',
    ({ healthStats }) => healthStats.memory?.usedBytes ?? 0,
  ),
  gauge(
    'memory_limit_bytes',
    'Memory limit of the control group, or else the memory of the machine',
    ({ healthStats }) => healthStats.memory?.limitBytes ?? 0,
  ),
  gauge(
    'heap_used_bytes',
    'Lowest size of the JavaScript heap in the last 10 seconds',
    ({ healthStats }) => healthStats.memory?.heapUsedBytes ?? 0,
  ),
  gauge(
    'heap_limit_bytes',
    "V8's limit for the JavaScript heap",
    ({ healthStats }) => healthStats.memory?.heapLimitBytes ?? 0,
  ),
  gauge('out_of_memory_kills', 'Times that this node ran out of memory in the last hour', healthStat('memoryKills')),

  gauge('insecure', '1 if other machines can reach this node without TLS', ({ healthStats }) =>
    Number(healthStats.security.isInsecure),
  ),
  gauge(
    'certificate_expiry_timestamp_seconds',
    "When this node's certificate or its CA expires; 0 without TLS",
    ({ healthStats }) => (healthStats.security.certificate?.expiresAtMs ?? 0) / 1_000,
  ),
  gauge('certificate_rejected', '1 if this node cannot use the files in its TLS directory', ({ healthStats }) =>
    healthStats.security.certificate?.reloadError ? 1 : 0,
  ),
  gauge('links_down', 'Members that this node cannot reach directly', healthStat('linksDown')),
  gauge('peer_links_up', 'Nodes that this node is connected to', linkStat('linksUp')),
  gauge('peer_links_relayed', 'Nodes that are reached only through other nodes', linkStat('linksRelayed')),
  gauge('clients_relayed', 'Clients that reach this node only through other nodes', healthStat('clientsRelayed')),
  gauge('peer_backlog_bytes', 'Bytes that wait for the links to other nodes', linkStat('backlogBytes')),
  counter('peer_frames_sent_total', 'Frames sent to other nodes', linkStat('framesSent')),
  counter('peer_bytes_sent_total', 'Bytes sent to other nodes', linkStat('bytesSent')),
  counter('peer_bytes_received_total', 'Bytes received from other nodes', linkStat('bytesReceived')),

  gauge('router_operations_waiting', 'Operations accepted and not answered yet', routerStat('operationsWaiting')),
  gauge(
    'router_operation_bytes_waiting',
    'Bytes of keys and values of the waiting operations',
    routerStat('operationBytesWaiting'),
  ),
  gauge(
    'router_operations_leaderless',
    'Operations that wait for a range without a leader',
    routerStat('operationsLeaderless'),
  ),
  counter(
    'router_writes_total',
    'Writes routed by this node, including its own, such as the deletes of expired keys',
    routerStat('writes'),
  ),
  counter(
    'conflicts_total',
    'Attempts of transactions that lost to another write, and writes with an outdated version',
    contention('conflicts'),
  ),
  counter('transaction_reruns_total', 'Attempts of transactions that followed a conflict', contention('reruns')),
  counter('key_waits_total', 'Times that a write had to wait for a busy key', contention('waits')),
  counter(
    'key_wait_seconds_total',
    'Time that writes have waited for busy keys',
    ({ router }) => router.contention.totals.waitedMs / 1_000,
  ),

  gauge('watches', 'Open watches in this process, including HTTP streams', ({ watches }) => watches.cursors.size),
  gauge('watch_clients', 'Library clients that watch through this node', ({ watches }) => watches.clients.size),
  gauge('watch_spans_held', 'Watched spans that a transaction or an outage holds back', feedStat('heldSpans')),

  gauge(
    'last_backup_timestamp_seconds',
    'The newest moment that a backup of everything has saved, or 0',
    ({ backups }) => backups.lastBackupMs / 1_000,
  ),
  gauge(
    'follow_lag_ratio',
    'The fraction of the watch history that backup follow has not saved; a gap may begin at 1',
    ({ backups }) => Math.max(0, ...backups.followLags().map(({ fraction }) => fraction)),
  ),

  gauge('rebalance_moves', 'Replica moves that are left', rebalanceStat('moves')),
  gauge('rebalance_bytes', 'Bytes that those moves have yet to copy', rebalanceStat('bytes')),
  gauge('rebalance_stalled_seconds', 'Time unbalanced without progress', (s) => rebalanceStat('stalledMs')(s) / 1e3),

  gauge('protocol', 'The protocol that this node writes', ({ protocol }) => protocol.current),
  gauge('protocol_newest', 'The newest protocol that this release reads', ({ protocol }) => protocol.release.newest),
  gauge('upgrade_held', '1 if a command or differing replicas hold the upgrade', ({ upgrades }) =>
    Number(isOnHold(upgrades.row)),
  ),
  gauge(
    'upgrade_finalizes_timestamp_seconds',
    'When the upgrade finalizes unless it is held, or 0',
    ({ upgrades }) => (upgrades.row.plan?.finalizesAtMs ?? 0) / 1_000,
  ),
] as const

/** The simulator checks these. They describe internals, so `/metrics` leaves them out. */
const INTERNAL_METRICS = [
  counter('log_fsync_total', 'Syncs of the Raft log to disk', logStat('syncs')),
  gauge('log_segments', 'Segment files of the Raft log', logStat('segments')),
  counter(
    'leaderships_shed_total',
    'Leaderships transferred because this store was unhealthy',
    ({ storeMonitor }) => storeMonitor.counts.leadershipsShed,
  ),
  counter('state_flushes_total', 'Flushes of the memtables', stateStat('flushes')),
  gauge('watch_buffer_bytes', 'Memory used for the recent changes of watched spans', feedStat('bytes')),
  gauge(
    'watch_history_bytes',
    'Size of the changes that this store keeps for watches',
    ({ stateStore }) => stateStore.changes.bytes,
  ),
  counter(
    'watch_changes_recorded_total',
    'Changes added to the history of this store',
    ({ stateStore }) => stateStore.changes.added,
  ),
  counter(
    'watch_changes_received_total',
    'Changes that this node fetched for its watches',
    ({ watches }) => watches.poller.changesReceived,
  ),
  counter('watch_queries_total', 'Requests for changes that this node made', ({ watches }) => watches.poller.queries),
] as const

const ALL_METRICS = [...NODE_METRICS, ...INTERNAL_METRICS]

export type NodeMetrics = Readonly<Record<(typeof ALL_METRICS)[number]['name'], number>>

export function readMetrics(sources: MetricSources): NodeMetrics {
  return Object.fromEntries(ALL_METRICS.map(({ name, read }) => [name, read(sources)])) as NodeMetrics
}

/** Does not use the clock, because the safe point of an idle cluster stands still. */
function safePointAgeSeconds({ stateStore: { safePoint }, timestamps }: MetricSources): number {
  return safePoint.lowest === 0 ? 0 : Math.max(0, timestamps.newestKnown - safePoint.lowest) / TIMESTAMPS_PER_MS / 1_000
}

function fieldOf<Source>(sourceIn: (sources: MetricSources) => Source) {
  type Field = { [Name in keyof Source]: Source[Name] extends number ? Name : never }[keyof Source]
  return (field: Field) => (sources: MetricSources) => sourceIn(sources)[field] as number
}

function counter<Name extends string>(name: Name, help: string, read: Metric<Name>['read']): Metric<Name> {
  return { name, type: 'counter', help, read }
}

function gauge<Name extends string>(name: Name, help: string, read: Metric<Name>['read']): Metric<Name> {
  return { name, type: 'gauge', help, read }
}
