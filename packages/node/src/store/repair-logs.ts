import { Protocol } from '@cordillera/base'
import { writeAfterLoss } from '@cordillera/range-operations'
import { SYSTEM_RANGE_ID, TIMESTAMPS_PER_MS } from '@cordillera/ranges'
import { isSoleVoter, SalvagedEntries, type SalvagedLog } from '@cordillera/replicas'
import { MultiRaftLog, type StateEngine, StateStore } from '@cordillera/storage'
import type { NodeConfig, NodePlatform } from '../config.js'
import { readIdentity } from '../joining/identity.js'
import { hasLostLog, logsOfUnflushedHalves } from './open-state.js'

export interface RepairedLogs {
  /** The number of logs that were rebuilt. */
  readonly replicas: number
  /** Readable entries that followed a missing one. Nobody knows how many were unreadable. */
  readonly droppedEntries: number
  /**
   * When the last write that was kept was made, in milliseconds since 1970. With several rebuilt
   * ranges, it is the earliest of their times. The system range does not count.
   */
  readonly lastKeptWriteMs: number | undefined
}

/**
 * Rebuilds the lost logs of replicas without peers, offline, once the user has accepted the loss.
 * Each new log starts at the applied index, and ends before the first entry that is missing.
 */
export async function repairLogs(
  engine: StateEngine,
  { log: options }: Pick<NodeConfig, 'log'>,
  { identityDisk, logDisk, clock, logger }: Pick<NodePlatform, 'identityDisk' | 'logDisk' | 'clock' | 'logger'>,
): Promise<RepairedLogs> {
  const protocol = { current: (await readIdentity(identityDisk))?.mark?.protocol ?? Protocol.first }
  const stateStore = await StateStore.open({ engine, disk: logDisk, protocol, clock, logger })
  const salvaged = new SalvagedEntries(stateStore.replicas)
  const entryObserver = salvaged.add.bind(salvaged)
  // If all replicas have peers, there is nothing to rebuild, so an unreadable log stays an error.
  const acceptsLoss = [...stateStore.replicas.values()].some(isSoleVoter)
  const log = await MultiRaftLog.open({ disk: logDisk, clock, logger, entryObserver, acceptsLoss, ...options })
  try {
    const logs = salvaged.logs()
    const damaged = logs.filter(({ replicaId, endsAtMerge }) => {
      const state = stateStore.replicas.get(replicaId)
      return endsAtMerge || (state === undefined ? log.groups.get(replicaId)?.damaged : hasLostLog(state, log))
    })
    const highestIds = {
      rangeId: highest([...logs, ...Array.from(stateStore.replicas.values(), (one) => one.descriptor)], 'rangeId'),
      replicaId: highest([...logs, ...log.groups.values()], 'replicaId'),
    }
    for (const one of damaged) {
      // Other ranges may keep timestamps and ids whose record the system range has lost.
      const system = one.rangeId === SYSTEM_RANGE_ID ? stateStore.replicas.get(one.replicaId) : undefined
      const write = system && writeAfterLoss(stateStore, system, salvaged.tailOf(one.replicaId), highestIds)
      salvaged.rebuild(log, one, write && { write, protocol })
    }
    let droppedEntries = damaged.reduce((sum, { dropped }) => sum + dropped, 0)
    const kept = new Set(logs.map(({ replicaId }) => replicaId))
    for (const { replicaId } of logsOfUnflushedHalves(stateStore, log)) {
      // The half's split was dropped, so nothing will apply its log.
      if (kept.has(replicaId)) continue
      droppedEntries += salvaged.count(replicaId)
      log.removeGroup(replicaId)
    }
    await log.flush()
    return { replicas: damaged.length, droppedEntries, lastKeptWriteMs: lastKeptWriteMs(damaged) }
  } finally {
    await log.close()
    await stateStore.close()
  }
}

function lastKeptWriteMs(rebuilt: readonly SalvagedLog[]): number | undefined {
  const written = rebuilt.filter(({ rangeId, lastWrite }) => rangeId !== SYSTEM_RANGE_ID && lastWrite > 0)
  const earliest = written.reduce((least, { lastWrite }) => Math.min(least, lastWrite), Number.POSITIVE_INFINITY)
  return written.length === 0 ? undefined : Math.floor(earliest / TIMESTAMPS_PER_MS)
}

function highest<Id extends string>(owners: readonly Readonly<Record<Id, number>>[], id: Id): number {
  return owners.reduce((most, owner) => Math.max(most, owner[id]), 0)
}
