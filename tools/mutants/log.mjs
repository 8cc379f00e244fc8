// @ts-check

/**
 * Bugs planted in the Raft log. One of its assertions stops each of them.
 *
 * @type {readonly import('./mutants.mjs').Mutant[]}
 */
export const logMutants = [
  {
    name: 'header-omits-a-group',
    row: 'rule: a batch header names the group of every record',
    file: 'packages/storage/src/log/batch-writer.ts',
    find: 'if (isNew) groups.push(record.group)',
    put: 'if (isNew && groups.length < 8) groups.push(record.group)',
    test: 'packages/storage/src/log/group-commit',
    title: 'syncs once for 16 groups',
  },
  {
    name: 'record-skipped-between-batches',
    row: 'rule: a flush covers every earlier record',
    file: 'packages/storage/src/log/group-commit.ts',
    find: 'done += taken',
    put: 'done += taken + 1',
    test: 'packages/storage/src/log/group-commit',
    title: 'splits a large flush',
  },
  {
    name: 'no-room-for-the-end-mark',
    row: 'rule: a batch leaves room for the end mark',
    file: 'packages/storage/src/log/batch-writer.ts',
    find: 'if (total + emptyBatchBytes(groupCount) > this.#room ||',
    put: 'if (total > this.#room ||',
    test: 'packages/storage/src/log/crash',
  },
  {
    name: 'segment-freed-one-batch-early',
    row: 'rule: a segment is freed after two batches have declared it unnecessary',
    file: 'packages/storage/src/log/batch-writer.ts',
    find: 'segments.takeBefore(this.#declaredHead)',
    put: 'segments.takeBefore(headSequence)',
    test: 'packages/storage/src/log/space',
    title: 'carries idle groups forward',
  },
  {
    name: 'entries-unpinned-before-they-are-durable',
    row: 'rule: only durable entries may be evicted',
    file: 'packages/storage/src/log/logged-group.ts',
    find: 'Math.max(tail.pinnedFrom, this.#laidOutThrough + 1)',
    put: 'Math.max(tail.pinnedFrom, this.lastIndex + 1)',
    test: 'packages/storage/src/log/group-commit',
    title: 'puts appends that arrive during a write',
  },
  {
    name: 'compaction-with-the-last-term',
    row: 'rule: a compaction names an entry of the log',
    file: 'packages/storage/src/log/logged-group.ts',
    find: 'const term = this.termAt(index)\n    assert',
    put: 'const term = this.termAt(this.lastIndex)\n    assert',
    test: 'packages/storage/src/log/crash',
  },
  {
    name: 'truncation-keeps-a-reference',
    row: 'rule: a segment counts its live records',
    file: 'packages/storage/src/log/run-table.ts',
    find: '      this.#release(this.#count - 1, segments)\n',
    put: '',
    test: 'packages/storage/src/log/damage',
  },
  {
    name: 'state-not-carried',
    row: 'rule: carrying leaves nothing live in a segment',
    file: 'packages/storage/src/log/carry-forward.ts',
    find: '      await this.#carryStates(segment.sequence)\n',
    put: '',
    test: 'packages/storage/src/log/space',
    title: 'carries idle groups forward',
  },
  {
    name: 'compacted-run-pins-its-segment',
    row: 'rule: every run holds a live entry',
    file: 'packages/storage/src/log/group-image.ts',
    find: '    this.runs.dropThrough(this.compactedIndex, segments)\n',
    put: '',
    test: 'packages/storage/src/log/space',
    title: 'partly compacted and partly replaced',
  },
  {
    name: 'recovered-log-keeps-a-gap',
    row: 'rule: recovery cuts a damaged log at its first gap',
    file: 'packages/storage/src/log/replay.ts',
    find: 'if (contiguousEnd < image.lastIndex) image.runs',
    put: 'if (contiguousEnd > image.lastIndex) image.runs',
    test: 'packages/storage/src/log/damage',
  },
  {
    name: 'recovery-writes-over-the-last-batch',
    row: 'rule: writing continues after the last intact batch',
    file: 'packages/storage/src/log/recovery.ts',
    find: 'tryFind(nextSequence) ? at :',
    put: 'tryFind(nextSequence) ? (this.#last?.step.at ?? at) :',
    test: 'packages/storage/src/log/recovery',
    title: 'finds everything that was flushed',
  },
]
