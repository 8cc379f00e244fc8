import type { Replicas, SpaceLevel, StoreCondition } from '@cordillera/replicas'
import type { Router, RouterStats } from '@cordillera/router'
import type { PeerLinks } from '@cordillera/rpc'
import type { RaftLog, StateStore } from '@cordillera/storage'
import type { TimestampClient } from '@cordillera/timestamps'

/** A node's gauges and counters. Counter names end in `Total`. There are no per-range metrics. */
export type NodeMetrics = Readonly<Record<string, number>>

const CONDITIONS: Readonly<Record<StoreCondition, number>> = { healthy: 0, slow: 1, stalled: 2, dead: 3 }
const LEVELS: Readonly<Record<SpaceLevel, number>> = { ample: 0, short: 1, out: 2 }

export function takeMetrics(deps: {
  readonly log: RaftLog
  readonly state: StateStore
  readonly replicas: Replicas
  readonly router: Router
  readonly timestamps: TimestampClient
  readonly links: PeerLinks
}): NodeMetrics {
  const { log, state, replicas, router, links } = deps
  let leaders = 0
  let quiescent = 0
  let total = 0
  for (const replica of replicas.replicas()) {
    total++
    if (replica.core.role === 'leader') leaders++
    if (replica.core.quiescent) quiescent++
  }
  const { counts, stores } = replicas
  const logged = log.stats
  const peers = links.stats
  return {
    logFsyncTotal: logged.syncs,
    logEntriesTotal: logged.entries,
    logRecordsTotal: logged.records,
    logBytesTotal: logged.bytes,
    logSegments: logged.segments,
    logCacheBytes: logged.cacheBytes,
    logWritingMs: logged.writingForMs,
    storeHealth: CONDITIONS[stores.report.condition],
    storeSpace: LEVELS[stores.report.space],
    storeFreeBytes: stores.freeBytes,
    leadershipsShedTotal: stores.counts.leadershipsShed,
    writesRefusedDiskFullTotal: stores.counts.writesRefused,
    stateUnflushedBytes: state.unflushedBytes,
    stateFlushesTotal: state.stats.flushes,
    stateEntriesFlushedTotal: state.stats.entriesFlushed,
    stateHistoryFlushedTotal: state.stats.historyFlushed,
    stateEngineReadsTotal: state.stats.engineReads,
    replicas: total,
    leaders,
    quiescentReplicas: quiescent,
    silencedReplicas: replicas.registry.quarantined.size,
    raftMessagesSentTotal: counts.raftMessagesSent,
    raftMessagesReceivedTotal: counts.raftMessagesReceived,
    raftMessagesUnsentTotal: counts.raftMessagesUnsent,
    leaderChangesTotal: counts.leaderChanges,
    snapshotsSentTotal: counts.snapshotsSent,
    snapshotsInstalledTotal: counts.snapshotsInstalled,
    snapshotBytesSentTotal: counts.snapshotBytesSent,
    turnsTotal: counts.turns,
    peerLinksUp: peers.linksUp,
    peerLinksRelayed: peers.linksRelayed,
    peerFramesSentTotal: peers.framesSent,
    peerBytesSentTotal: peers.bytesSent,
    peerFramesReceivedTotal: peers.framesReceived,
    peerBytesReceivedTotal: peers.bytesReceived,
    ...routerMetrics(router.stats, deps.timestamps),
  }
}

/** The router's counters include the requests for timestamps. */
function routerMetrics(
  { operationsWaiting, operationBytesWaiting, ...counters }: RouterStats,
  timestamps: TimestampClient,
): Record<string, number> {
  const flat: Record<string, number> = {
    routerOperationsWaiting: operationsWaiting,
    routerOperationBytesWaiting: operationBytesWaiting,
  }
  for (const [name, value] of [...Object.entries(counters), ...Object.entries(timestamps.stats)]) {
    const metric = `router${name[0]!.toUpperCase()}${name.slice(1)}Total`
    flat[metric] = (flat[metric] ?? 0) + value
  }
  return flat
}
