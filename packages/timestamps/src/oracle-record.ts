import { ByteReader, ByteWriter, CordilleraError, type NodeId, type Version } from '@cordillera/base'
import { SafePoint } from '@cordillera/ranges'

/**
 * Layout: `u8 format, u53 bound, safePoint, u53 bound, safePoint, [2 × u53 clientsAt], u8 count,
 * count × (u53 after, u53 before), varint holders…`. The format says whether `clientsAt` is there.
 *
 * The second copies detect corruption, which could make the oracle issue a timestamp twice. A
 * corrupt holder only makes a snapshot expire early or late, and a corrupt interval resets watches.
 */
export interface OracleRecord {
  /** No issued timestamp is above the bound. */
  readonly bound: Version
  readonly safePoint: SafePoint
  /**
   * Unless this is 0, clients may have open snapshots, so the next oracle must wait for their
   * reports. It is {@link CLIENTS_PRESENT}, or the time at which an oracle began to miss them.
   */
  readonly clientsAt: Version
  /** The nodes with open snapshots. */
  readonly holders: readonly NodeId[]
  /**
   * The intervals in which no timestamp was issued, because no oracle ran. Oldest first. Once the
   * list is full, its first interval covers all older ones and the timestamps between them.
   */
  readonly skipped: readonly { readonly after: Version; readonly before: Version }[]
}

/** An idle oracle writes no record, so a time would not tell how long its clients have stayed. */
export const CLIENTS_PRESENT: Version = Number.MAX_SAFE_INTEGER

const FORMAT = 1
const FORMAT_WITH_CLIENTS = 2

export function encodeOracleRecord({ bound, safePoint, clientsAt, holders, skipped }: OracleRecord): Uint8Array {
  const format = clientsAt > 0 ? FORMAT_WITH_CLIENTS : FORMAT
  const out = new ByteWriter(40).u8(format)
  for (let copy = 0; copy < 2; copy++) safePoint.write(out.u53(bound))
  if (clientsAt > 0) out.u53(clientsAt).u53(clientsAt)
  out.u8(skipped.length)
  for (const { after, before } of skipped) out.u53(after).u53(before)
  for (const nodeId of holders) out.varint(nodeId)
  return out.take()
}

export function decodeOracleRecord(bytes: Uint8Array): OracleRecord {
  const reader = new ByteReader(bytes)
  const format = reader.u8()
  if (format !== FORMAT && format !== FORMAT_WITH_CLIENTS) throw corrupt()
  const [bound, safePoint] = [reader.u53(), SafePoint.read(reader)]
  if (reader.u53() !== bound || !SafePoint.read(reader).equals(safePoint)) throw corrupt()
  const clientsAt = format === FORMAT_WITH_CLIENTS ? reader.u53() : 0
  if (format === FORMAT_WITH_CLIENTS && reader.u53() !== clientsAt) throw corrupt()
  const skipped = Array.from({ length: reader.u8() }, () => ({ after: reader.u53(), before: reader.u53() }))
  const holders: NodeId[] = []
  while (reader.remaining > 0) holders.push(reader.varint())
  return { bound, safePoint, clientsAt, holders, skipped }
}

function corrupt(): CordilleraError {
  return new CordilleraError('CORRUPT', { detail: "the oracle's record is corrupt" })
}
