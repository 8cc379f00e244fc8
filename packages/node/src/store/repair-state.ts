import { type Key, Protocol, type ReplicaId } from '@cordillera/base'
import { type Descriptor, SYSTEM_RANGE_ID, spansOverlap, systemKey } from '@cordillera/ranges'
import { AddedMembers, isAlone } from '@cordillera/replicas'
import { MultiRaftLog, type RepairedRows, repairEngine, type StateEngine } from '@cordillera/storage'
import type { NodeConfig, NodePlatform } from '../config.js'
import { readIdentity } from '../joining/identity.js'
import { initialReplicasOn } from '../joining/initial-replicas.js'
import { PeerAddressFile } from '../joining/peer-address-file.js'
import { markDamaged, markIfEndIsLost, readExpectedReplicas, stateDamaged } from './open-state.js'
import { restoreProgress } from './progress-file.js'
import { unmarkRepair } from './repair-marks.js'
import { type ReplicaList, readReplicaList } from './replica-list-file.js'

type Replica = ReplicaList['replicas'][number]

const UNKNOWN_PEERS =
  'this node has also lost the file "replicas", so it cannot tell which of its replicas have peers. Move the directory aside and start an empty node with --join, or restore a backup (see docs/backup.md)'

/**
 * Salvages a damaged state database offline. The next start replays unflushed writes from the log.
 *
 * A replica that may have peers could now differ from them, so the next start quarantines it. Its
 * range replaces it, or else can be recovered from it.
 *
 * Call `markStateRepair` before any file of the database changes. This removes that mark at its
 * end.
 */
export async function repairState(
  engine: StateEngine,
  { log: options }: Pick<NodeConfig, 'log'>,
  { identityDisk, logDisk, clock, logger }: Pick<NodePlatform, 'identityDisk' | 'logDisk' | 'clock' | 'logger'>,
): Promise<RepairedRows> {
  const knownBatch = await restoreProgress(identityDisk)
  const identity = await readIdentity(identityDisk)
  const replicaList = await readExpectedReplicas(identityDisk, identity)
  const added = new AddedMembers()
  const log = await MultiRaftLog.open({
    disk: logDisk,
    clock,
    logger,
    acceptsLoss: true,
    keepsSegments: true,
    entryObserver: added.add.bind(added),
    onRecovered: (recovered) => markIfEndIsLost(recovered, knownBatch, replicaList),
    ...options,
  })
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
    const whole = initial.filter(({ replicaId }) => {
      const group = log.groups.get(replicaId)
      return group?.compactedIndex === 0 && group.lastIndex > 0
    })
    // Without the list, only a complete log can show that a member's replicas are still alone.
    const isLogComplete = whole.length === initial.length && ![...log.groups.values()].some(({ damaged }) => damaged)
    if (!isLogComplete && (await readReplicaList(identityDisk)) === undefined) {
      if ((await new PeerAddressFile(identityDisk, logger).read()).length > 0) throw stateDamaged(UNKNOWN_PEERS)
    }
    const shared = replicaList.replicas.filter((replica) => !isAlone(replica))
    const rows = await repairEngine(engine, {
      replicas: [...whole.filter((replica) => isAlone(withPeers(replica, shared, added))), ...replicaList.replicas],
      removed: replicaList.removed,
      counters: rangeIds.includes(SYSTEM_RANGE_ID) ? counters : new Map(),
      protocol: { current: identity?.mark.protocol ?? Protocol.first },
      descriptorOf: (stored) => {
        const replica = withPeers(stored, shared, added)
        if (!isAlone(replica)) markDamaged(log, replica.replicaId)
        return replica.descriptor
      },
      compacted: (replicaId) => {
        const group = log.groups.get(replicaId)
        const index = group?.compactedIndex ?? 0
        return { index, term: group?.termAt(index) ?? 0 }
      },
    })
    await log.flush()
    await unmarkRepair(logDisk, 'state')
    return rows
  } finally {
    await log.close()
  }
}

/**
 * A record in a damaged database may be from before its range had peers, and the list lags a
 * little. So this adds the peers that the list or the log knows for the replica's keys, as
 * learners.
 */
function withPeers(replica: Replica, shared: readonly Replica[], added: AddedMembers): Replica {
  if (!isAlone(replica)) return replica
  const { replicaId: own, descriptor } = replica
  const listed = shared.filter((one) => spansOverlap(one.descriptor, descriptor))
  const peers = new Map<ReplicaId, Descriptor['replicas'][number]>()
  for (const { replicaId, nodeId } of [...listed.flatMap((one) => one.descriptor.replicas), ...added.of(own)]) {
    if (replicaId !== own) peers.set(replicaId, { replicaId, nodeId, type: 'learner' })
  }
  return { replicaId: own, descriptor: { ...descriptor, replicas: [...descriptor.replicas, ...peers.values()] } }
}
