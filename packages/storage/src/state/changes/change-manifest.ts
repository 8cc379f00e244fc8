import { ByteReader, ByteWriter, type Version } from '@cordillera/base'
import { readSpansSince, type SpanSince, writeSpansSince } from '@cordillera/ranges'
import { ChangeRun } from './change-run.js'

export interface ChangeLimits {
  readonly watchHistoryMs: number
  readonly watchHistoryBytesMax: number
}

/** A Raft snapshot has skipped the span's changes after `since`, up to `through`. */
export interface Gap extends SpanSince {
  readonly through: Version
}

/** The one row that describes a change log. */
export interface ChangeManifest {
  /** Stored, because a node learns the cluster's settings only some time after it starts. */
  limits: ChangeLimits
  /** Changes up to this version may have been removed. */
  collected: Version
  /** They may overlap. */
  gaps: Gap[]
  /** In the order of their ids. */
  runs: ChangeRun[]
}

/** Leaves out the runs that are not stored yet. */
export function encodeManifest({ limits, collected, gaps, runs }: ChangeManifest, protocol: number): Uint8Array {
  const writer = new ByteWriter(256, protocol).stamp()
  writer.varint(limits.watchHistoryMs).varint(limits.watchHistoryBytesMax).varint(collected)
  writeSpansSince(writer, gaps)
  for (const { through } of gaps) writer.varint(through)
  for (const { id, oldest, newest, bytes, blocks } of runs) {
    if (blocks > 0) writer.varint(id).varint(oldest).varint(newest).varint(bytes).varint(blocks)
  }
  return writer.view()
}

export function decodeManifest(bytes: Uint8Array): ChangeManifest {
  const reader = new ByteReader(bytes).stamp()
  const limits = { watchHistoryMs: reader.varint(), watchHistoryBytesMax: reader.varint() }
  const collected = reader.varint()
  const gaps = readSpansSince(reader).map((span) => ({ through: reader.varint(), ...span }))
  const manifest: ChangeManifest = { limits, collected, gaps, runs: [] }
  while (reader.remaining > 0) {
    const run = new ChangeRun(reader.varint())
    run.oldest = reader.varint()
    run.newest = reader.varint()
    run.bytes = reader.varint()
    run.blocks = reader.varint()
    manifest.runs.push(run)
  }
  return manifest
}
