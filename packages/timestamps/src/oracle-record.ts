import { ByteReader, ByteWriter, CordilleraError, type NodeId, type Version } from '@cordillera/base'

/**
 * The oracle's record: `u8 format`, 2 with clients and 1 without, `bound, safePoint`, and both again, each as a u53, then the holders as
 * varints. A record of which one byte was altered on disk would make the oracle give out numbers twice: the copies do not agree then. Holders
 * that are wrong end a snapshot early or late.
 */
export interface OracleRecord {
  /** Everything given out so far is at or below. */
  readonly bound: Version
  /** What no snapshot at or above it can see may be collected. */
  readonly safePoint: Version
  /** Whether clients may have snapshots open, of which the next oracle is to hear before it moves the safe point. */
  readonly hasClients: boolean
  /** The nodes that had snapshots open. */
  readonly holders: readonly NodeId[]
}

const FORMAT = 1
const FORMAT_WITH_CLIENTS = 2

export function encodeOracleRecord({ bound, safePoint, hasClients, holders }: OracleRecord): Uint8Array {
  const format = hasClients ? FORMAT_WITH_CLIENTS : FORMAT
  const out = new ByteWriter(40).u8(format).u53(bound).u53(safePoint).u53(bound).u53(safePoint)
  for (const nodeId of holders) out.varint(nodeId)
  return out.take()
}

/** Throws `CORRUPT`. */
export function decodeOracleRecord(bytes: Uint8Array): OracleRecord {
  const reader = new ByteReader(bytes)
  const format = reader.u8()
  if (format !== FORMAT && format !== FORMAT_WITH_CLIENTS) throw corrupt()
  const [bound, safePoint] = [reader.u53(), reader.u53()]
  if (reader.u53() !== bound || reader.u53() !== safePoint) throw corrupt()
  const holders: NodeId[] = []
  while (reader.remaining > 0) holders.push(reader.varint())
  return { bound, safePoint, hasClients: format === FORMAT_WITH_CLIENTS, holders }
}

function corrupt(): CordilleraError {
  return new CordilleraError('CORRUPT', { detail: "the oracle's record cannot be trusted" })
}
