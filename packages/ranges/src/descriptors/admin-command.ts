import {
  assertNever,
  ByteReader,
  ByteWriter,
  type Key,
  needProtocol,
  Protocol,
  type RangeId,
  type ReplicaId,
} from '@cordillera/base'
import { malformed, readId, readKey, readList } from '../codec.js'
import type { Descriptor, Epoch } from './descriptor.js'
import { readDescriptor, readEpoch, writeDescriptor, writeEpoch } from './descriptor-codec.js'

/**
 * A log entry that changes the range itself. Each replica decides whether it takes effect when it
 * applies the entry; see `split.ts`, `merge.ts` and `recovery.ts`.
 */
export type AdminCommand =
  | SplitCommand
  | MergeCommand
  | { readonly kind: 'begin'; readonly version: number; readonly rightId: RangeId; readonly attempt: number }
  | { readonly kind: 'freeze' | 'thaw'; readonly version: number; readonly leftId: RangeId; readonly attempt: number }
  | { readonly kind: 'abort' | 'end'; readonly attempt: number }
  | { readonly kind: 'refuse'; readonly rightId: RangeId; readonly attempt: number }
  | { readonly kind: 'recover'; readonly version: number }

/** The left half keeps the range's id and replicas. The right half is a new range. */
export interface SplitCommand {
  readonly kind: 'split'
  readonly epoch: Epoch
  /** The first key of the right half. */
  readonly key: Key
  /** A fresh id for the right half. */
  readonly rangeId: RangeId
  /** Fresh ids for the right half's replicas, in the order of the descriptor. */
  readonly replicaIds: readonly ReplicaId[]
}

export interface MergeCommand {
  readonly kind: 'merge'
  /** The expected epoch of the left range. */
  readonly epoch: Epoch
  readonly attempt: number
  readonly right: Descriptor
}

/** The protocol that introduced each kind. The position is the kind's code, so only append. */
const SINCE: Readonly<Record<AdminCommand['kind'], number>> = {
  split: Protocol.first,
  begin: Protocol.first,
  freeze: Protocol.first,
  merge: Protocol.first,
  abort: Protocol.first,
  thaw: Protocol.first,
  end: Protocol.first,
  recover: Protocol.first,
  refuse: Protocol.first,
}
const KINDS = Object.keys(SINCE) as AdminCommand['kind'][]

/** Leaves `headerBytes` free at the front, for the entry's header. Throws `UPGRADE_PENDING`. */
export function encodeAdminCommand(command: AdminCommand, headerBytes: number, protocol: number): Uint8Array {
  needProtocol(protocol, SINCE[command.kind], `the command "${command.kind}"`)
  const writer = new ByteWriter(headerBytes + 64, protocol).raw(new Uint8Array(headerBytes))
  writer.stamp().u8(1 + KINDS.indexOf(command.kind))
  switch (command.kind) {
    case 'split':
      writeEpoch(writer, command.epoch)
      writer.key(command.key).varint(command.rangeId).varint(command.replicaIds.length)
      for (const replicaId of command.replicaIds) writer.varint(replicaId)
      break
    case 'begin':
      writer.varint(command.version).varint(command.rightId).varint(command.attempt)
      break
    case 'freeze':
    case 'thaw':
      writer.varint(command.version).varint(command.leftId).varint(command.attempt)
      break
    case 'merge':
      writeEpoch(writer, command.epoch)
      writeDescriptor(writer.varint(command.attempt), command.right)
      break
    case 'abort':
    case 'end':
      writer.varint(command.attempt)
      break
    case 'recover':
      writer.varint(command.version)
      break
    case 'refuse':
      writer.varint(command.rightId).varint(command.attempt)
      break
    default:
      assertNever(command)
  }
  return writer.take()
}

export function decodeAdminCommand(bytes: Uint8Array): AdminCommand {
  const reader = new ByteReader(bytes).stamp()
  const command = readCommand(reader, KINDS[reader.u8() - 1])
  reader.end()
  return command
}

function readCommand(reader: ByteReader, kind: AdminCommand['kind'] | undefined): AdminCommand {
  switch (kind) {
    case 'split': {
      const epoch = readEpoch(reader)
      return { kind, epoch, key: readKey(reader), rangeId: readId(reader), replicaIds: readList(reader, readId) }
    }
    case 'begin':
      return { kind, version: reader.varint(), rightId: readId(reader), attempt: readId(reader) }
    case 'freeze':
    case 'thaw':
      return { kind, version: reader.varint(), leftId: readId(reader), attempt: readId(reader) }
    case 'merge':
      return { kind, epoch: readEpoch(reader), attempt: readId(reader), right: readDescriptor(reader) }
    case 'abort':
    case 'end':
      return { kind, attempt: readId(reader) }
    case 'recover':
      return { kind, version: readId(reader) }
    case 'refuse':
      return { kind, rightId: readId(reader), attempt: readId(reader) }
    default:
      throw malformed('admin command', 'unknown kind')
  }
}
