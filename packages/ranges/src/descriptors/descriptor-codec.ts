import { ByteReader, ByteWriter } from '@cordillera/base'
import { malformed, readId, readKey, readList } from '../codec.js'
import type { Descriptor, Epoch, MergeState, ReplicaDescriptor, ReplicaType, Span } from './descriptor.js'

const MERGES: readonly MergeState['kind'][] = ['absorbing', 'aborted', 'frozen']
const TYPES: readonly ReplicaType[] = ['voter', 'learner', 'incoming', 'outgoing']

export function encodeDescriptor(descriptor: Descriptor, protocol: number): Uint8Array {
  const writer = new ByteWriter(64, protocol).stamp()
  writeDescriptor(writer, descriptor)
  return writer.take()
}

export function decodeDescriptor(bytes: Uint8Array): Descriptor {
  const reader = new ByteReader(bytes).stamp()
  const descriptor = readDescriptor(reader)
  reader.end()
  return descriptor
}

/** A descriptor inside a message or record has the protocol of that message or record. */
export function writeDescriptor(writer: ByteWriter, descriptor: Descriptor): void {
  const { rangeId, epoch, replicas } = descriptor
  writer.varint(rangeId)
  writeSpan(writer, descriptor)
  writeEpoch(writer, epoch)
  writer.varint(replicas.length)
  for (const { replicaId, nodeId, type } of replicas) {
    writer.varint(replicaId).varint(nodeId).u8(TYPES.indexOf(type))
  }
  const { merge } = descriptor
  writer.u8(merge === undefined ? 0 : 1 + MERGES.indexOf(merge.kind))
  if (merge !== undefined) writer.varint(merge.kind === 'frozen' ? merge.leftId : merge.rightId).varint(merge.attempt)
  writer.varint(descriptor.lastMerge ?? 0).varint(descriptor.lastMerged ?? 0)
}

/** Throws `CORRUPT` for an empty span, an id of 0 or a duplicate replica. */
export function readDescriptor(reader: ByteReader): Descriptor {
  const rangeId = readId(reader)
  const { start, end } = readSpan(reader)
  if (end !== null && end <= start) throw malformed('descriptor', 'an empty span')
  const epoch = readEpoch(reader)
  const replicas = readList(reader, readReplica)
  const ids = new Set(replicas.map(({ replicaId }) => replicaId))
  if (ids.size < replicas.length) throw malformed('descriptor', 'duplicate replica')
  const merge = readMerge(reader)
  const lastMerge = reader.varint()
  const lastMerged = reader.varint()
  const last = { ...(lastMerge > 0 && { lastMerge }), ...(lastMerged > 0 && { lastMerged }) }
  return { rangeId, start, end, epoch, replicas, ...(merge && { merge }), ...last }
}

function readMerge(reader: ByteReader): MergeState | undefined {
  const kind = reader.u8()
  if (kind === 0) return undefined
  const known = MERGES[kind - 1]
  if (known === undefined) throw malformed('descriptor', 'unknown merge state')
  const other = readId(reader)
  const attempt = readId(reader)
  return known === 'frozen' ? { kind: known, leftId: other, attempt } : { kind: known, rightId: other, attempt }
}

function readReplica(reader: ByteReader): ReplicaDescriptor {
  const replicaId = readId(reader)
  const nodeId = readId(reader)
  const type = TYPES[reader.u8()]
  if (type === undefined) throw malformed('descriptor', 'unknown replica type')
  return { replicaId, nodeId, type }
}

export function writeSpan(writer: ByteWriter, { start, end }: Span): void {
  writer.key(start)
  if (end === null) writer.u8(0)
  else writer.u8(1).key(end)
}

export function readSpan(reader: ByteReader): Span {
  const start = readKey(reader)
  const bounded = reader.u8()
  if (bounded > 1) throw malformed('span', 'invalid flag for the end key')
  return { start, end: bounded === 0 ? null : readKey(reader) }
}

export function writeEpoch(writer: ByteWriter, { version, confVersion }: Epoch): void {
  writer.varint(version).varint(confVersion)
}

export function readEpoch(reader: ByteReader): Epoch {
  return { version: reader.varint(), confVersion: reader.varint() }
}
