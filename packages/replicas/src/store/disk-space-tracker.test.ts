import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { DiskSpaceTracker, type SpaceMeasurement, type SpaceNeeds } from './disk-space-tracker.js'

const NOTHING: SpaceNeeds = { unflushedBytes: 0, compactionBytes: 0, segmentBytes: 0 }

const free = (freeBytes: number): SpaceMeasurement => ({ freeBytes, ballastBytes: 0, isLogShort: false })

const levels = (reserve: number, ...bytesFree: number[]): string[] => {
  const space = new DiskSpaceTracker(reserve)
  return bytesFree.map((bytes) => space.onMeasured(free(bytes), NOTHING))
}

test('space is short below the reserve, out below a quarter of it, and recovers at 1.5 times each', () => {
  expect(levels(100, 100, 99, 149, 150)).toEqual(['ample', 'short', 'short', 'ample'])
  expect(levels(100, 25, 24, 37, 38, 149, 150)).toEqual(['short', 'out', 'out', 'short', 'short', 'ample'])
  expect(levels(100, 10, 1_000)).toEqual(['out', 'ample'])
})

test('a log without room for its next segment is out of room, however much is free', () => {
  const space = new DiskSpaceTracker(100)
  expect(space.onMeasured({ ...free(1_000), isLogShort: true }, NOTHING)).toBe('out')
  expect(space.onMeasured(free(1_000), NOTHING)).toBe('ample')
})

test('without a reserve, only accepted writes need room', () => {
  expect(levels(0, 10, 0)).toEqual(['ample', 'ample'])
  const space = new DiskSpaceTracker(0)
  expect(space.onMeasured(free(50), { ...NOTHING, compactionBytes: 51 })).toBe('short')
  expect(space.onMeasured(free(51), { ...NOTHING, compactionBytes: 51 })).toBe('ample')
})

test('accepted writes reserve space for their flush and compaction', () => {
  const space = new DiskSpaceTracker(100)
  // LevelDB's log, the table and its compaction take 100 each. A quarter of the reserve must
  // remain.
  expect(space.onMeasured(free(325), { ...NOTHING, unflushedBytes: 100 })).toBe('ample')
  expect(space.onMeasured(free(324), { ...NOTHING, unflushedBytes: 100 })).toBe('short')
  expect(space.onMeasured(free(224), { unflushedBytes: 0, compactionBytes: 100, segmentBytes: 50 })).toBe('short')
  expect(space.onMeasured(free(225), { unflushedBytes: 0, compactionBytes: 100, segmentBytes: 50 })).toBe('ample')
})

test('a store is out of space if a flush would not fit', () => {
  const space = new DiskSpaceTracker(100)
  expect(space.onMeasured(free(199), { ...NOTHING, unflushedBytes: 100 })).toBe('out')
  expect(space.onMeasured(free(200), { ...NOTHING, unflushedBytes: 100 })).toBe('short')
})

test('the ballast allows deletes, but no flush', () => {
  const space = new DiskSpaceTracker(100)
  expect(space.onMeasured({ ...free(0), ballastBytes: 25 }, NOTHING)).toBe('short')
  expect(space.canFlush).toBe(false)
  expect(space.onMeasured(free(25), NOTHING)).toBe('short')
  expect(space.canFlush).toBe(true)
})

test('a store receives a range only if it can still accept values afterwards', () => {
  const space = new DiskSpaceTracker(100)
  space.onMeasured(free(400), NOTHING)
  expect([space.hasRoomForRanges(100), space.hasRoomForRanges(101)]).toEqual([true, false])
  space.onMeasured(free(99), NOTHING)
  expect(space.hasRoomForRanges(0)).toBe(false)
})

test('accepted writes count before the next measurement, and flushed ones do not', () => {
  const space = new DiskSpaceTracker(100)
  expect(space.onAccepted({ ...NOTHING, unflushedBytes: 1e12 })).toBe('ample')
  space.onMeasured(free(400), NOTHING)
  expect(space.onAccepted({ ...NOTHING, unflushedBytes: 150 })).toBe('short')
  expect(space.onAccepted(NOTHING)).toBe('short')
  expect(space.onMeasured(free(400), NOTHING)).toBe('ample')
})

test('small changes in free space do not make the level flap', async () => {
  await fc.assert(
    fc.property(
      fc.integer({ min: 0, max: 1_000 }),
      fc.array(fc.integer({ min: 0, max: 12 }), { maxLength: 50 }),
      (base, moves) => {
        const seen = levels(100, ...moves.map((move) => base + move))
        // The level may only get worse.
        const order = ['ample', 'short', 'out']
        for (let i = 1; i < seen.length; i++) {
          expect(order.indexOf(seen[i]!)).toBeGreaterThanOrEqual(order.indexOf(seen[i - 1]!))
        }
      },
    ),
  )
})

test('a check between two measurements counts only what the admitted values do not explain', () => {
  const space = new DiskSpaceTracker(100)
  space.onMeasured(free(1_000), NOTHING)
  space.onAdmitted(100)
  space.onChecked(700, NOTHING)
  expect([space.freeBytes, space.level]).toEqual([1_000, 'ample'])
  space.onChecked(0, NOTHING)
  expect([space.freeBytes, space.level]).toEqual([0, 'out'])
})
