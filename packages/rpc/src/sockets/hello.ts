import { Buffer } from 'node:buffer'
import { ByteReader, ByteWriter, CordilleraError, type Incarnation, type NodeId } from '@cordillera/base'
import { readError, writeError } from '../codec/rpc-codec.js'

/**
 * Handshake messages. Each is one WebSocket message that starts with `u8 type`.
 *
 * - hello: `u32 magic`, then the fields of {@link Hello}
 * - confirm: no fields
 * - refusal: `u32 magic, text reason, text detail`
 *
 * Any two releases can shake hands, because new fields go to the end and readers ignore them.
 * After the handshake, a one-shot connection carries one request, and then an answer or a failure.
 */
const MessageType = { hello: 1, confirm: 2, refusal: 3, request: 4, answer: 5, failure: 6 } as const

const MAGIC = 0x4c_44_52_43
/** Fits the longest refusal. The sender is still unknown, so it gets no more memory than that. */
export const HANDSHAKE_BYTES_MAX = 1024
/** Twice the 32 hex digits of a real id. */
const CLUSTER_ID_BYTES_MAX = 64
/** In any encoding, a refusal of this length stays within {@link HANDSHAKE_BYTES_MAX}. */
const DETAIL_CHARS_MAX = 200
const DETAIL_BYTES_MAX = 4 * DETAIL_CHARS_MAX

const roles = ['node', 'one-shot', 'client'] as const

export interface Hello {
  readonly role: (typeof roles)[number]
  /** Empty for a one-shot request and for a node that has not joined yet. Their ids are 0. */
  readonly clusterId: string
  readonly nodeId: NodeId
  readonly incarnation: Incarnation
  /** The node that the sender wants to reach, or 0 for any. */
  readonly expectedNodeId: NodeId
  /** Connections to this peer that the sender has lost. Distinguishes a reconnect from a race. */
  readonly losses: number
}

export const ANONYMOUS_HELLO = {
  role: 'one-shot',
  clusterId: '',
  nodeId: 0,
  incarnation: 0,
  expectedNodeId: 0,
  losses: 0,
} as const

export interface HandshakeRefusal {
  /** A short code such as `certificate` or `duplicate`. Other releases may send unknown ones. */
  readonly reason: string
  readonly detail: string
}

export function encodeHello(hello: Hello): Buffer {
  return new ByteWriter(128)
    .u8(MessageType.hello)
    .u32(MAGIC)
    .u8(roles.indexOf(hello.role))
    .text(hello.clusterId)
    .varint(hello.nodeId)
    .varint(hello.incarnation)
    .varint(hello.expectedNodeId)
    .varint(hello.losses)
    .take()
}

export function decodeHello(bytes: Uint8Array): Hello {
  const reader = begin(bytes, MessageType.hello)
  if (reader.u32() !== MAGIC) throw malformed('wrong magic number')
  const role = roles[reader.u8()]
  if (role === undefined) throw malformed('unknown role')
  return {
    role,
    clusterId: reader.text(CLUSTER_ID_BYTES_MAX),
    nodeId: reader.varint(),
    incarnation: reader.varint(),
    expectedNodeId: reader.varint(),
    losses: reader.varint(),
  }
}

export function encodeConfirm(): Buffer {
  return Buffer.of(MessageType.confirm)
}

export function decodeConfirm(bytes: Uint8Array): void {
  begin(bytes, MessageType.confirm)
}

export function encodeRefusal({ reason, detail }: HandshakeRefusal): Buffer {
  const short = detail.slice(0, DETAIL_CHARS_MAX)
  return new ByteWriter(64).u8(MessageType.refusal).u32(MAGIC).text(reason).text(short).take()
}

export function tryDecodeRefusal(bytes: Uint8Array): HandshakeRefusal | undefined {
  if (bytes[0] !== MessageType.refusal) return undefined
  const reader = begin(bytes, MessageType.refusal)
  if (reader.u32() !== MAGIC) throw malformed('wrong magic number')
  return { reason: reader.text(64), detail: reader.text(DETAIL_BYTES_MAX) }
}

export function encodeOneShot(body: Uint8Array): Buffer {
  return new ByteWriter(body.length + 1).u8(MessageType.request).raw(body).take()
}

export function decodeOneShot(bytes: Uint8Array): Uint8Array {
  return begin(bytes, MessageType.request).raw(bytes.length - 1)
}

export function encodeAnswer(body: Uint8Array): Buffer {
  return new ByteWriter(body.length + 1).u8(MessageType.answer).raw(body).take()
}

export function encodeFailure(error: unknown): Buffer {
  const coded = error instanceof CordilleraError ? error : new CordilleraError('INTERNAL')
  return writeError(new ByteWriter(64).u8(MessageType.failure), coded).take()
}

/** Throws the peer's error if the message is a failure. */
export function decodeAnswer(bytes: Uint8Array): Uint8Array {
  if (bytes[0] !== MessageType.failure) return begin(bytes, MessageType.answer).raw(bytes.length - 1)
  throw readError(begin(bytes, MessageType.failure))
}

function begin(bytes: Uint8Array, type: number): ByteReader {
  const reader = new ByteReader(bytes)
  if (reader.u8() !== type) throw malformed('unexpected message type')
  return reader
}

function malformed(what: string): CordilleraError {
  return new CordilleraError('CORRUPT', { detail: `malformed handshake: ${what}` })
}
