import { CordilleraError, type NodeId } from '@cordillera/base'
import type { Descriptor } from '@cordillera/ranges'
import type { MultiRaftLog, NewReplica, ReplicaRecordStore } from '@cordillera/storage'
import type { ClusterBootstrap, MemberIdentity } from './cluster-bootstrap.js'

/**
 * Durably creates this node's initial replicas, once. A node that has lost them has also forgotten
 * its votes, and must not start again under the same id.
 */
export async function createInitialReplicas(
  {
    records,
    log,
    bootstrap,
  }: { readonly records: ReplicaRecordStore; readonly log: MultiRaftLog; readonly bootstrap: ClusterBootstrap },
  { nodeId, document, replicasCreated }: MemberIdentity,
): Promise<void> {
  const initial = initialReplicasOn(nodeId, document.descriptors)
  if (replicasCreated) {
    // A replica that was removed has left a tombstone.
    const lost = initial.filter(({ replicaId }) => records.mayCreate(replicaId))
    // Joining can take a long time. Flushing detects a log that has failed meanwhile.
    if (lost.length === 0) return log.flush()
    throw new CordilleraError('DIRECTORY_INVALID', {
      detail: `the state database lost ${lost.length} replicas of node ${nodeId}; start it on an empty directory instead`,
    })
  }
  const missing = initial.filter(({ replicaId }) => !records.live.has(replicaId))
  if (missing.length > 0) await records.create(missing)
  // Create the logs now, because a replica without one counts as having lost its vote.
  for (const { replicaId } of initial) {
    if (!log.groups.has(replicaId)) log.createGroup(replicaId).append([], { term: 0, vote: 0, commitIndex: 0 })
  }
  await log.flush()
  await bootstrap.markReplicasCreated()
}

export function initialReplicasOn(nodeId: NodeId, descriptors: readonly Descriptor[]): NewReplica[] {
  return descriptors.flatMap((descriptor) => {
    const replica = descriptor.replicas.find((candidate) => candidate.nodeId === nodeId)
    return replica === undefined ? [] : [{ descriptor, replicaId: replica.replicaId, applied: { index: 0, term: 0 } }]
  })
}
