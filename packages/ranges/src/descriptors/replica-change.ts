import { ByteReader, ByteWriter, type NodeId, type ReplicaId } from '@cordillera/base'
import { malformed, readId, readList } from '../codec.js'

/** One part of a membership change. All changes in an entry take effect together. */
export interface ReplicaChange {
  readonly kind: 'add-learner' | 'promote' | 'remove'
  readonly replicaId: ReplicaId
  readonly nodeId: NodeId
}

const KINDS: readonly ReplicaChange['kind'][] = ['add-learner', 'promote', 'remove']

/** Leaves `headerBytes` free at the front, for the entry's header. */
export function encodeReplicaChanges(
  changes: readonly ReplicaChange[],
  headerBytes: number,
  protocol: number,
): Uint8Array {
  const writer = new ByteWriter(headerBytes + 32, protocol).raw(new Uint8Array(headerBytes))
  writer.stamp().varint(changes.length)
  for (const { kind, replicaId, nodeId } of changes) writer.u8(KINDS.indexOf(kind)).varint(replicaId).varint(nodeId)
  return writer.take()
}

export function decodeReplicaChanges(bytes: Uint8Array): ReplicaChange[] {
  const reader = new ByteReader(bytes).stamp()
  const changes = readList(reader, () => {
    const kind = KINDS[reader.u8()]
    if (kind === undefined) throw malformed('replica change', 'unknown kind')
    return { kind, replicaId: readId(reader), nodeId: readId(reader) }
  })
  reader.end()
  return changes
}
