import { type Key, Protocol } from '@cordillera/base'
import { systemKey } from '@cordillera/ranges'
import { isSoleVoter } from '@cordillera/replicas'
import { MultiRaftLog, type RepairedRows, repairEngine, type StateEngine } from '@cordillera/storage'
import type { NodeConfig, NodePlatform } from '../config.js'
import { readIdentity } from '../joining/identity.js'
import { initialReplicasOn } from '../joining/initial-replicas.js'
import { readExpectedReplicas, stateDamaged } from './open-state.js'

/**
 * Salvages a damaged state database offline. The next start replays unflushed writes from the log.
 * Refuses if any replica has peers, because a normal start restores it from them.
 */
export async function repairState(
  engine: StateEngine,
  { log: options }: Pick<NodeConfig, 'log'>,
  { identityDisk, logDisk, clock, logger }: Pick<NodePlatform, 'identityDisk' | 'logDisk' | 'clock' | 'logger'>,
): Promise<RepairedRows> {
  const identity = await readIdentity(identityDisk)
  const replicaList = await readExpectedReplicas(identityDisk, identity)
  if (!replicaList.replicas.every(isSoleVoter)) throw stateDamaged('this node has replicas that their peers can repair')
  const log = await MultiRaftLog.open({ disk: logDisk, clock, logger, acceptsLoss: true, ...options })
  try {
    const known = [
      ...replicaList.replicas.map(({ replicaId }) => replicaId),
      ...replicaList.removed,
      ...log.groups.keys(),
    ]
    const rangeIds = replicaList.replicas.map(({ descriptor }) => descriptor.rangeId)
    const attempts = replicaList.replicas.map(({ descriptor }) => descriptor.lastMerge ?? 0)
    const counters = new Map<Key, number>([
      [systemKey('next', 'replica'), 1 + Math.max(...known)],
      [systemKey('next', 'range'), 1 + Math.max(...rangeIds)],
      [systemKey('next', 'merge'), 1 + Math.max(...attempts)],
      [systemKey('next', 'operator'), 1],
      [systemKey('next', 'node'), 2],
    ])
    // A replica whose log was never compacted can replay it from the start, splits included.
    // Those replicas come first, because `repairEngine` skips later ones that overlap.
    const initial =
      identity?.phase === 'founded' ? initialReplicasOn(identity.nodeId, identity.document.descriptors) : []
    const whole = initial.filter(({ replicaId }) => log.groups.get(replicaId)?.compactedIndex === 0)
    return await repairEngine(engine, {
      replicas: [...whole, ...replicaList.replicas],
      removed: replicaList.removed,
      counters,
      protocol: { current: identity?.mark?.protocol ?? Protocol.first },
      compacted: (replicaId) => {
        const group = log.groups.get(replicaId)
        const index = group?.compactedIndex ?? 0
        return { index, term: group?.termAt(index) ?? 0 }
      },
    })
  } finally {
    await log.close()
  }
}
