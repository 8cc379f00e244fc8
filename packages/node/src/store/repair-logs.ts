import { Protocol } from '@cordillera/base'
import { isSoleVoter, SalvagedEntries } from '@cordillera/replicas'
import { MultiRaftLog, type StateEngine, StateStore } from '@cordillera/storage'
import type { NodeConfig, NodePlatform } from '../config.js'
import { readIdentity } from '../joining/identity.js'
import { hasLostLog } from './open-state.js'

/**
 * Rebuilds the lost logs of replicas without peers, offline, once the user has accepted the
 * loss. Each new log starts at the applied index and keeps all intact entries after it. Returns
 * the number of logs rebuilt.
 */
export async function repairLogs(
  engine: StateEngine,
  { log: options }: Pick<NodeConfig, 'log'>,
  { identityDisk, logDisk, clock, logger }: Pick<NodePlatform, 'identityDisk' | 'logDisk' | 'clock' | 'logger'>,
): Promise<number> {
  const protocol = { current: (await readIdentity(identityDisk))?.mark?.protocol ?? Protocol.first }
  const stateStore = await StateStore.open({ engine, disk: logDisk, protocol, clock, logger })
  const salvaged = new SalvagedEntries(stateStore.replicas)
  const entryObserver = salvaged.add.bind(salvaged)
  const log = await MultiRaftLog.open({ disk: logDisk, clock, logger, entryObserver, ...options })
  try {
    const damaged = [...stateStore.replicas.values()].filter(
      (replica) => hasLostLog(replica, log) || (isSoleVoter(replica) && salvaged.hasBrokenMerge(replica)),
    )
    for (const replica of damaged) {
      const { replicaId, appliedIndex, appliedTerm } = replica
      const former = log.groups.get(replicaId)
      const entries = salvaged.take(replica)
      log.removeGroup(replicaId)
      const group = log.createGroup(replicaId)
      const term = Math.max(appliedTerm, former?.hardState.term ?? 0, entries.at(-1)?.term ?? 0)
      group.append([], { term, vote: 0, commitIndex: appliedIndex })
      group.reset(appliedIndex, appliedTerm)
      group.append(entries, undefined)
    }
    await log.flush()
    return damaged.length
  } finally {
    await log.close()
    await stateStore.close()
  }
}
