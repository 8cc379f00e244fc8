import { Buffer } from 'node:buffer'
import { type ByteReader, ByteWriter, type Incarnation, NO_BYTES, type NodeId } from '@cordillera/base'
import { EMPTY_HEAD, FRAME_HEAD_BYTES, malformed, RecordKind, readId } from '../codec/record.js'
import { MTU_BYTES } from '../link-traffic-sampler.js'

/** The nodes that `node` has no direct link to. `version` counts from 1 in each incarnation. */
export interface MissingLinks {
  readonly node: NodeId
  readonly incarnation: Incarnation
  readonly version: number
  readonly missing: readonly NodeId[]
}

export type RelayStep = 'open' | 'accept' | 'data' | 'end'

export interface RelayedFrame {
  readonly step: RelayStep
  /** From the sender to the receiver, both included. */
  readonly route: readonly NodeId[]
  /** An id chosen by the node that opened the connection. */
  readonly connection: number
  /** The sender's incarnation in `open` and `accept`, a sequence number in `data`, 0 in `end`. */
  readonly number: number
  /** Empty except in `data`. */
  readonly frame: Uint8Array
}

const STEPS: readonly RelayStep[] = ['open', 'accept', 'data', 'end']
/** Limits delay, and keeps the relay header within the slack that `RECORD_BYTES_MAX` leaves. */
export const ROUTE_NODES_MAX = 6
/** The node registry lists at most this many nodes, so no true report is longer. */
const MISSING_MAX = 10_000

/** True if the frame is for the relay layer. Such a frame holds exactly one record. */
export function isRelayFrame(frame: Uint8Array): boolean {
  const kind = frame[FRAME_HEAD_BYTES]
  return kind !== undefined && kind >= RecordKind.probe && kind <= RecordKind.relayed
}

/** A probe is padded, so that it fails on a path that drops large packets. */
export function encodeProbe(kind: typeof RecordKind.probe | typeof RecordKind.probeEcho): Uint8Array {
  const padding = kind === RecordKind.probe ? new Uint8Array(MTU_BYTES) : NO_BYTES
  return new ByteWriter(16).raw(EMPTY_HEAD).u8(kind).raw(padding).take()
}

export function encodeMissingLinks({ node, incarnation, version, missing }: MissingLinks): Uint8Array {
  const out = new ByteWriter(64).raw(EMPTY_HEAD).u8(RecordKind.missingLinks)
  out.varint(node).varint(incarnation).varint(version).varint(missing.length)
  for (const other of missing) out.varint(other)
  return out.take()
}

/** The caller has read the kind. */
export function readMissingLinks(reader: ByteReader): MissingLinks {
  const [node, incarnation, version] = [readId(reader), readId(reader), readId(reader)]
  const count = reader.varint()
  if (count > MISSING_MAX || count > reader.remaining) throw malformed('too many missing links')
  const missing = Array.from({ length: count }, () => readId(reader))
  reader.end()
  return { node, incarnation, version, missing }
}

export function encodeRelayed({ step, route, connection, number, frame }: RelayedFrame): Uint8Array {
  const out = new ByteWriter(128).raw(EMPTY_HEAD).u8(RecordKind.relayed).u8(STEPS.indexOf(step)).u8(route.length)
  for (const node of route) out.varint(node)
  out.varint(connection).varint(number)
  return frame.length === 0 ? out.take() : Buffer.concat([out.view(), frame])
}

/** The caller has read the kind. The inner frame is a view. */
export function readRelayed(reader: ByteReader): RelayedFrame {
  const step = STEPS[reader.u8()]
  const length = reader.u8()
  if (step === undefined || length < 3 || length > ROUTE_NODES_MAX) throw malformed('invalid relay header')
  const route = Array.from({ length }, () => readId(reader))
  if (new Set(route).size < length) throw malformed('route visits a node twice')
  const [connection, number] = [reader.varint(), reader.varint()]
  const frame = reader.raw(reader.remaining)
  if ((step === 'data') !== frame.length > FRAME_HEAD_BYTES) throw malformed('invalid relayed frame length')
  return { step, route, connection, number, frame }
}
