import { type ByteReader, CordilleraError, Protocol } from '@cordillera/base'
import { COMMAND_BYTES_MAX } from '@cordillera/ranges'

/**
 * A frame is a 4-byte checksum, the sender's last durable log batch (6 bytes, big endian), the
 * protocol (1 byte), and any number of records. This head never changes. A record is a kind byte
 * and a self-delimiting body. Integers are varints unless noted. All decoders throw `CORRUPT` on
 * malformed input.
 */

/** Reserved for the transport at the start of every frame. */
export const CHECKSUM_BYTES = 4
export const PROTOCOL_AT = CHECKSUM_BYTES + 6
export const FRAME_HEAD_BYTES = PROTOCOL_AT + 1
export const EMPTY_HEAD = new Uint8Array(FRAME_HEAD_BYTES).fill(Protocol.first, PROTOCOL_AT)
/**
 * Fits the largest command of 13 MiB with its headers. A receiver holds a whole frame in memory.
 */
export const FRAME_BYTES_MAX = 16 * 1024 * 1024
/** Large enough for any command, but limits how much memory a client can take up. */
export const CLIENT_FRAME_BYTES_MAX = COMMAND_BYTES_MAX
/** Limits on what a client's frame decodes to. A correct client stays far below them. */
export const CLIENT_RECORDS_MAX = 16_384
export const CLIENT_KEYS_MAX = 4_096
export const CLIENT_BODY_ITEMS_MAX = 8_192
/**
 * A frame is sent as soon as it reaches this size. A larger one would save few system calls, and
 * delay its first record.
 */
export const FRAME_FLUSH_BYTES = 256 * 1024
/** A record of this size fits into any open frame. */
export const RECORD_BYTES_MAX = FRAME_BYTES_MAX - FRAME_FLUSH_BYTES - 1024

export const RecordKind = {
  ping: 1,
  pong: 2,
  boot: 3,
  outdated: 4,
  probe: 5,
  probeEcho: 6,
  missingLinks: 7,
  relayed: 8,
  mark: 12,
  markEcho: 13,
  fragment: 14,
  paused: 15,
  voteRequest: 16,
  voteReply: 17,
  appendRequest: 18,
  appendReply: 19,
  heartbeat: 20,
  heartbeatReply: 21,
  timeoutNow: 22,
  snapshotRequest: 23,
  gets: 31,
  write: 32,
  read: 33,
  scan: 34,
  timestamps: 35,
  index: 36,
  outcome: 37,
  terms: 38,
  termsReply: 39,
  written: 40,
  values: 41,
  scanned: 42,
  refused: 43,
  unknown: 44,
  issued: 45,
  indexed: 46,
  decided: 47,
  rpcRequest: 48,
  rpcReply: 49,
  rpcError: 50,
  rpcReplyQueued: 51,
  snapshotOffer: 56,
  snapshotChunk: 57,
  snapshotCancelled: 58,
  snapshotCredit: 59,
  snapshotEnded: 60,
} as const

export function readId(reader: ByteReader): number {
  const id = reader.varint()
  if (id === 0) throw malformed('id is 0')
  return id
}

/** Reads one byte, in which only the `known` bits may be set. */
export function readFlags(reader: ByteReader, known: number): number {
  const flags = reader.u8()
  if ((flags & ~known) !== 0) throw malformed('unknown flags')
  return flags
}

export function malformed(what: string): CordilleraError {
  return new CordilleraError('CORRUPT', { detail: `malformed record: ${what}` })
}
