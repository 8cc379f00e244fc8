import { assert } from '@cordillera/base'
import type { OnDiskGroupState } from './on-disk-group-state.js'
import { SEGMENT_HEADER_BYTES } from './segment-format.js'
import type { SegmentTable } from './segment-table.js'

/**
 * Checks every on-disk state, and counts the segments' references again from scratch. `position` is
 * where the next batch goes in the active segment. This visits every run, so it is only for opening
 * and closing. It holds after any damage, because recovery cuts a damaged log at its first gap.
 */
export function auditGroupStates(
  groupStates: Iterable<OnDiskGroupState>,
  segments: SegmentTable,
  position: number | undefined,
): void {
  const counts = new Map(Array.from(segments, ({ sequence }) => [sequence, { references: 0, liveBytes: 0 }]))
  const count = (sequence: number, bytes: number): void => {
    const counted = counts.get(sequence)
    assert(counted, 'a live record is in a segment of the log')
    counted.references++
    counted.liveBytes += bytes
  }
  for (const onDisk of groupStates) {
    assert(onDisk.hasBase || onDisk.damaged, 'a healthy group knows where its log begins')
    for (const sequence of onDisk.stateSequences) count(sequence, 0)
    let next = onDisk.compactedIndex + 1
    for (let i = 0; i < onDisk.runs.count; i++) {
      const run = onDisk.runs.at(i)
      assert(i === 0 ? run.from <= next : run.from === next, 'runs have no gap and no overlap')
      next = run.from + run.count
      assert(run.count > 0 && next > onDisk.compactedIndex + 1, 'every run holds a live entry')
      const isBeforePosition =
        position === undefined || run.sequence < segments.active.sequence || run.offset + run.byteLength <= position
      assert(run.offset > SEGMENT_HEADER_BYTES && isBeforePosition, 'no write can overwrite a live record')
      count(run.sequence, run.byteLength)
    }
  }
  for (const { sequence, references, liveBytes } of segments) {
    const counted = counts.get(sequence)!
    assert(references === counted.references && liveBytes === counted.liveBytes, 'a segment counts its live records')
  }
}
