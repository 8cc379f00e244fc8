import type { Buffer } from 'node:buffer'
import { SECTOR_BYTES } from '../disk/disk.js'
import { type BatchHeader, BatchKind, type BatchSummary, isBodyIntact, tryReadBatchHeader } from './batch-header.js'
import { SEGMENT_HEADER_BYTES } from './segment-format.js'

export type WalkStep =
  | {
      readonly kind: 'batch'
      readonly at: number
      readonly summary: BatchSummary
      readonly number: number
      /** Undefined if only the copy of the header survived. */
      readonly headSequence: number | undefined
    }
  | {
      readonly kind: 'damage'
      readonly at: number
      readonly number: number
      /** Names the groups that lost records. Undefined if they are unknown. */
      readonly summary: BatchSummary | undefined
      readonly headSequence: number | undefined
    }

/** The position after the last batch. `nextNumber` is undefined if no batch is known. */
export interface WalkEnd {
  readonly at: number
  readonly nextNumber: number | undefined
  /** Whether the last batch is an end mark. */
  readonly isEnded: boolean
}

interface Found {
  readonly at: number
  readonly header: BatchHeader
}

/**
 * Yields a segment's batches and damaged stretches, starting at batch `nextNumber` if known.
 *
 * Headers with another sequence number are stale and ignored. Batch numbers are consecutive, and
 * each batch that is not `early` proves that those before it were durable. Therefore:
 * - A bad batch followed by such a proof is damage to the groups that its header, or the copy,
 *   lists. If the copy shows that the body is intact, nothing was lost.
 * - Bytes between two headers that no header or copy covers are unattributed damage.
 * - A bad batch without a later proof ends the walk. The caller decides if it is a torn write.
 */
export function* walkSegment(
  bytes: Buffer,
  sequence: number,
  nextNumber: number | undefined,
): Generator<WalkStep, WalkEnd> {
  let at = SEGMENT_HEADER_BYTES
  let number = nextNumber
  for (;;) {
    const header = tryReadBatchHeader(bytes, at)
    const isNext = header?.sequence === sequence && (number === undefined || header.number === number)
    if (header && isNext && isBodyIntact(bytes, at, header, header.number)) {
      yield { kind: 'batch', at, summary: header, number: header.number, headSequence: header.headSequence }
      at += header.byteLength
      number = header.number + 1
      if (header.kind === BatchKind.end) return { at, nextNumber: number, isEnded: true }
      continue
    }
    const own = header && isNext ? header : undefined
    const later = own
      ? tryFindLater(bytes, sequence, at + own.byteLength, own.number)
      : tryFindLater(bytes, sequence, at, number === undefined ? -1 : number)
    if (!later || !hasProofFrom(bytes, later)) return { at, nextNumber: number, isEnded: false }
    yield* stepsBetween(bytes, sequence, { at, number, own }, later)
    at = later.at
    number = later.header.number
  }
}

interface Bad {
  readonly at: number
  readonly number: number | undefined
  /** The bad batch's header, if intact. */
  readonly own: BatchHeader | undefined
}

function* stepsBetween(bytes: Buffer, sequence: number, bad: Bad, later: Found): Generator<WalkStep> {
  let at = bad.at
  let number = bad.number
  if (bad.own) {
    yield { kind: 'damage', at, number: bad.own.number, summary: bad.own, headSequence: bad.own.headSequence }
    at += bad.own.byteLength
    number = bad.own.number + 1
    if (later.header.number === number) return
  }
  const lost: WalkStep = { kind: 'damage', at, number: number ?? 0, summary: undefined, headSequence: undefined }
  const copy = later.header.previous
  const copyNumber = later.header.number - 1
  const copyAt = later.at - (copy?.byteLength ?? 0)
  if (!copy || copy.sequence !== sequence || copyAt < at) {
    yield lost
    return
  }
  if (copyAt > at || (number !== undefined && copyNumber > number)) yield lost
  if (isBodyIntact(bytes, copyAt, copy, copyNumber)) {
    yield { kind: 'batch', at: copyAt, summary: copy, number: copyNumber, headSequence: undefined }
  } else {
    yield { kind: 'damage', at: copyAt, number: copyNumber, summary: copy, headSequence: undefined }
  }
}

/** Whether this batch or a later one proves that the batches before it were durable. */
function hasProofFrom(bytes: Buffer, first: Found): boolean {
  let found: Found | undefined = first
  while (found?.header.kind === BatchKind.early)
    found = tryFindLater(bytes, found.header.sequence, found.at, found.header.number)
  return found !== undefined
}

/** The end of the last sector from `at` on with the header of an `early` batch, or else `at`. */
export function earlyHeadersEnd(bytes: Buffer, sequence: number, at: number): number {
  let end = at
  for (let position = at; position + SECTOR_BYTES <= bytes.length; position += SECTOR_BYTES) {
    const header = tryReadBatchHeader(bytes, position)
    if (header?.sequence === sequence && header.kind === BatchKind.early) end = position + SECTOR_BYTES
  }
  return end
}

/** The first header of this segment from `at` on with a number above `number`. */
function tryFindLater(bytes: Buffer, sequence: number, at: number, number: number): Found | undefined {
  for (let position = at; position + SECTOR_BYTES <= bytes.length; position += SECTOR_BYTES) {
    const header = tryReadBatchHeader(bytes, position)
    if (header?.sequence === sequence && header.number > number) return { at: position, header }
  }
  return undefined
}

/** Identifies a segment by its batches when its own header is lost. */
export function highestSequence(bytes: Buffer): number | undefined {
  let highest: number | undefined
  for (let position = SEGMENT_HEADER_BYTES; position + SECTOR_BYTES <= bytes.length; position += SECTOR_BYTES) {
    const header = tryReadBatchHeader(bytes, position)
    if (header) highest = Math.max(highest ?? 0, header.sequence)
  }
  return highest
}
