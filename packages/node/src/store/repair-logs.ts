import { isoTime, Protocol, type ReplicaId } from '@cordillera/base'
import { writeAfterLoss } from '@cordillera/range-operations'
import { SYSTEM_RANGE_ID, spansOverlap, TIMESTAMPS_PER_MS } from '@cordillera/ranges'
import { isAlone, isSoleVoter, ReplayChecker, SalvagedEntries, type SalvagedLog } from '@cordillera/replicas'
import { MultiRaftLog, OverlayDisk, type StateEngine, StateStore } from '@cordillera/storage'
import type { NodeConfig, NodePlatform } from '../config.js'
import { readIdentity } from '../joining/identity.js'
import { hasLostLog, logsOfUnflushedHalves, markIfEndIsLost, readExpectedReplicas } from './open-state.js'
import { forgetProgress, restoreProgress } from './progress-file.js'
import { findUnfinishedRepair, type LogRepair, markLogRepair, readLogRepair, unmarkRepair } from './repair-marks.js'
import type { ReplicaList } from './replica-list-file.js'

type RepairPlatform = Pick<NodePlatform, 'identityDisk' | 'logDisk' | 'clock' | 'logger'>

/**
 * Rebuilds the lost logs of replicas without peers, offline, once the user has accepted the loss.
 * Each new log starts at the applied index, and ends before the first entry that is missing.
 * Damaged replicas that may have peers stay marked, so that the next start quarantines them.
 *
 * It can be repeated after a crash. It stores its plan before the log changes, and the log keeps
 * all its old segments meanwhile, so the next attempt finds the same entries.
 */
export function repairLogs(
  engine: StateEngine,
  config: Pick<NodeConfig, 'log'>,
  platform: RepairPlatform,
): Promise<void> {
  return rebuildLogs(engine, config, platform, { isStateDamaged: false })
}

/**
 * Precedes a repair of the state. Like {@link repairLogs}, but a log also ends before the first
 * write that depends on a damaged value, whose outcome no replay could repeat. Does nothing if there
 * is no such write.
 */
export async function dropUnreplayableWrites(
  engine: StateEngine,
  config: Pick<NodeConfig, 'log'>,
  platform: RepairPlatform,
): Promise<void> {
  // A half-repaired state no longer shows its damage, and this step has already run.
  if ((await findUnfinishedRepair(platform.logDisk)) === 'state') return
  await rebuildLogs(engine, config, platform, { isStateDamaged: true })
}

async function rebuildLogs(
  engine: StateEngine,
  { log: options }: Pick<NodeConfig, 'log'>,
  { identityDisk, logDisk, clock, logger }: RepairPlatform,
  { isStateDamaged }: { readonly isStateDamaged: boolean },
): Promise<void> {
  const knownBatch = await restoreProgress(identityDisk)
  const identity = await readIdentity(identityDisk)
  const replicaList = await readExpectedReplicas(identityDisk, identity)
  const protocol = { current: identity?.mark.protocol ?? Protocol.first }
  // The engine of a damaged state is a copy, so it must not use up the staged snapshots.
  const disk = isStateDamaged ? await OverlayDisk.over(logDisk) : logDisk
  const stateStore = await StateStore.open({ engine, disk, protocol, clock, logger })
  const salvaged = new SalvagedEntries(stateStore.replicas)
  const checker = isStateDamaged ? new ReplayChecker(stateStore) : undefined
  let repair: LogRepair | undefined
  const onRecovered = async (log: MultiRaftLog): Promise<void> => {
    markIfEndIsLost(log, knownBatch, replicaList, stateStore.replicas.values())
    const logs = salvaged.logs(checker?.isReplayable.bind(checker))
    if (isStateDamaged && !logs.some(({ endsAtDamagedValue }) => endsAtDamagedValue)) return
    const earlier = await readLogRepair(logDisk)
    // If the plan of an earlier attempt is unreadable, any log may be half rebuilt.
    const isPlanLost = earlier === undefined && (await findUnfinishedRepair(logDisk)) === 'log'
    const begun = new Set(earlier?.replicaIds)
    const damaged = logs.filter((one) => isPlanLost || begun.has(one.replicaId) || isDamaged(one, stateStore, log))
    const kept = new Set(logs.map(({ replicaId }) => replicaId))
    // The splits of these halves were dropped, so nothing will apply their logs.
    const orphans = logsOfUnflushedHalves(stateStore, log).flatMap(({ replicaId: id }) => (kept.has(id) ? [] : [id]))
    repair = describeRepair(damaged, orphans, salvaged, earlier)
    await markLogRepair(logDisk, repair)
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
    for (const replicaId of orphans) log.removeGroup(replicaId)
  }
  try {
    if (isStateDamaged && !hasOnlyCopy(stateStore, replicaList)) return
    const entryObserver = salvaged.add.bind(salvaged)
    // If all ranges have other voters, nothing here is needed, so an unreadable log stays an error.
    const acceptsLoss = [...stateStore.replicas.values()].some(isSoleVoter)
    const repairing = { entryObserver, acceptsLoss, onRecovered, keepsSegments: true }
    const log = await MultiRaftLog.open({ disk: logDisk, clock, logger, ...repairing, ...options })
    await log.close()
    if (repair === undefined) return
    await forgetProgress(identityDisk)
    const { replicaIds, droppedEntries, lastKeptWriteMs: keptMs } = repair
    const lastKeptWrite = keptMs === undefined ? undefined : isoTime(keptMs)
    logger.warn('log-repaired', { replicas: replicaIds.length, droppedEntries, lastKeptWrite })
    await unmarkRepair(logDisk, 'log')
  } finally {
    await stateStore.close()
  }
}

/**
 * Whether some replicas are alone, and the list agrees about all of them. A damaged state may be
 * from before they had peers.
 */
function hasOnlyCopy({ replicas }: StateStore, { replicas: listed }: ReplicaList): boolean {
  const alone = [...replicas.values()].filter(isAlone)
  const shared = listed.filter((one) => !isAlone(one))
  return (
    alone.length > 0 && !alone.some((one) => shared.some(({ descriptor }) => spansOverlap(descriptor, one.descriptor)))
  )
}

function isDamaged(
  { replicaId, endsAtMerge, endsAtDamagedValue }: SalvagedLog,
  { replicas }: StateStore,
  log: MultiRaftLog,
): boolean {
  const state = replicas.get(replicaId)
  if (endsAtMerge || endsAtDamagedValue) return true
  return state === undefined ? log.groups.get(replicaId)?.damaged === true : hasLostLog(state, log)
}

function describeRepair(
  damaged: readonly SalvagedLog[],
  orphans: readonly ReplicaId[],
  salvaged: SalvagedEntries,
  earlier: LogRepair | undefined,
): LogRepair {
  const counts = [...damaged.map(({ dropped }) => dropped), ...orphans.map((replicaId) => salvaged.count(replicaId))]
  const dropped = counts.reduce((sum, count) => sum + count, 0)
  return {
    replicaIds: damaged.map(({ replicaId }) => replicaId),
    // An earlier attempt may have removed logs whose entries it has counted.
    droppedEntries: Math.max(dropped, earlier?.droppedEntries ?? 0),
    lastKeptWriteMs: lastKeptWriteMs(damaged),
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
