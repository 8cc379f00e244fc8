import { ByteReader, ByteWriter, type RangeId, type Version } from '@cordillera/base'
import { readSpansSince, type SpanSince, writeSpansSince } from '@cordillera/ranges'
import { SortedChangeRun } from './sorted-change-run.js'

export interface ChangeLimits {
  readonly watchHistoryMs: number
  readonly watchHistoryBytesMax: number
}

/** A Raft snapshot has skipped the span's changes after `since`, up to `through`. */
export interface ChangeLogGap extends SpanSince {
  readonly through: Version
}

/** A span that a removed replica had recorded from `since` to `through`. */
export interface FormerSpan extends SpanSince {
  readonly through: Version
  readonly rangeId: RangeId
  /** The gaps at that time. A replica that returns adds a gap which does not concern this span. */
  readonly gaps: ChangeLogGap[]
}

/** The one row that describes a change log. */
export interface ChangeManifest {
  /** Stored, because a node learns the cluster's settings only some time after it starts. */
  limits: ChangeLimits
  /** Changes up to this version may have been removed. */
  collected: Version
  /** Later changes do not go for their age. 0 if all do. */
  keptAfter: Version
  /** They may overlap. */
  gaps: ChangeLogGap[]
  /** Newest first. They may overlap. */
  former: FormerSpan[]
  /** In the order of their ids. */
  runs: SortedChangeRun[]
}

/** Leaves out the runs that are not stored yet. */
export function encodeManifest(
  { limits, collected, keptAfter, gaps, former, runs }: ChangeManifest,
  protocol: number,
): Uint8Array {
  const writer = new ByteWriter(256, protocol).stamp()
  writer.varint(limits.watchHistoryMs).varint(limits.watchHistoryBytesMax).varint(collected).varint(keptAfter)
  writeSpansThrough(writer, gaps)
  writeSpansThrough(writer, former)
  for (const span of former) writeSpansThrough(writer.varint(span.rangeId), span.gaps)
  for (const { id, oldest, newest, bytes, blocks } of runs) {
    if (blocks > 0) writer.varint(id).varint(oldest).varint(newest).varint(bytes).varint(blocks)
  }
  return writer.view()
}

export function decodeManifest(bytes: Uint8Array): ChangeManifest {
  const reader = new ByteReader(bytes).stamp()
  const limits = { watchHistoryMs: reader.varint(), watchHistoryBytesMax: reader.varint() }
  const [collected, keptAfter] = [reader.varint(), reader.varint()]
  const gaps = readSpansThrough(reader)
  const former = readSpansThrough(reader).map((span) => ({
    rangeId: reader.varint(),
    gaps: readSpansThrough(reader),
    ...span,
  }))
  const manifest: ChangeManifest = { limits, collected, keptAfter, gaps, former, runs: [] }
  while (reader.remaining > 0) {
    const run = new SortedChangeRun(reader.varint())
    run.oldest = reader.varint()
    run.newest = reader.varint()
    run.bytes = reader.varint()
    run.blocks = reader.varint()
    manifest.runs.push(run)
  }
  return manifest
}

function writeSpansThrough(writer: ByteWriter, spans: readonly ChangeLogGap[]): void {
  writeSpansSince(writer, spans)
  for (const { through } of spans) writer.varint(through)
}

function readSpansThrough(reader: ByteReader): ChangeLogGap[] {
  return readSpansSince(reader).map((span) => ({ through: reader.varint(), ...span }))
}
