import type { Key } from '@cordillera/base'
import { systemKey } from '@cordillera/ranges'
import { isAlone } from '@cordillera/replicas'
import { RaftLog, type RepairedRows, repairEngine, type StateEngine } from '@cordillera/storage'
import type { NodeConfig, NodePorts } from '../config.js'
import { placesOn } from '../joining/founding-replicas.js'
import { readIdentity } from '../joining/identity.js'
import { readHeld, refusal } from './open-state.js'

/**
 * Repairs a damaged state database while the node is down, with the data that is left. The log is
 * intact, so writes since the last flush come back when the node starts.
 *
 * Refuses if a replica has peers, because the node copies its data from them when it starts.
 */
export async function repairState(
  engine: StateEngine,
  { log: options }: Pick<NodeConfig, 'log'>,
  { identityDisk, logDisk, clock, logger }: Pick<NodePorts, 'identityDisk' | 'logDisk' | 'clock' | 'logger'>,
): Promise<RepairedRows> {
  const held = await readHeld(identityDisk)
  if (!held.replicas.every(isAlone)) throw refusal('this node has replicas that their peers can repair')
  const log = await RaftLog.open({ disk: logDisk, clock, logger, ...options })
  try {
    const known = [...held.replicas.map(({ replicaId }) => replicaId), ...held.removed, ...log.groups.keys()]
    const rangeIds = held.replicas.map(({ descriptor }) => descriptor.rangeId)
    const attempts = held.replicas.map(({ descriptor }) => descriptor.lastMerge ?? 0)
    const counters = new Map<Key, number>([
      [systemKey('next', 'replica'), 1 + Math.max(...known)],
      [systemKey('next', 'range'), 1 + Math.max(...rangeIds)],
      [systemKey('next', 'merge'), 1 + Math.max(...attempts)],
      [systemKey('next', 'operator'), 1],
      [systemKey('next', 'node'), 2],
    ])
    // A log that still begins at the founding has everything, so the replica can begin there as
    // well. Ranges that were split off since then come back with it. Overlapping ones are left out.
    const identity = await readIdentity(identityDisk)
    const founded = identity?.phase === 'founded' ? placesOn(identity.nodeId, identity.document.descriptors) : []
    const whole = founded.filter(({ replicaId }) => log.groups.get(replicaId)?.compactedIndex === 0)
    return await repairEngine(engine, {
      replicas: [...whole, ...held.replicas],
      removed: held.removed,
      counters,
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
