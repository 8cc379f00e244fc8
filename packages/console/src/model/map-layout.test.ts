import { describe, expect, it } from 'vitest'
import { manyRanges, overviewOf, type SampleRange } from '../testing/overviews.js'
import { clusterOf } from './cluster.js'
import { between, COLUMN_WIDTH_MIN, layOutColumns, layOutTiles, originsOf, runsOf } from './map-layout.js'

const rangesOf = (samples: readonly SampleRange[]) => clusterOf(overviewOf(samples)).ranges
const tilesOf = (...samples: SampleRange[]) => layOutTiles(layOutColumns(rangesOf(samples), 1_000), [1, 2, 3, 4])

describe('columns', () => {
  it.each([1, 16, 313, 314, 5_000])('show each of %i ranges once, in order, without gaps', (count) => {
    const ranges = rangesOf(manyRanges(count))
    const columns = layOutColumns(ranges, 1_000)
    expect(columns.flatMap((column) => column.ranges)).toEqual(ranges)
    expect(Math.min(...columns.map(({ width }) => width))).toBeGreaterThanOrEqual(COLUMN_WIDTH_MIN)
    expect(columns.slice(1).map(({ x, width }) => x + width)).toEqual([...columns.slice(2).map(({ x }) => x), 1_000])
  })

  it('show the highest load and the worst state of joined ranges, and a zoom separates them', () => {
    const special = [{ state: 'degraded' }, { state: 'no-majority' }, { load: 900 }] as const
    const ranges = rangesOf(manyRanges(5_000, (i) => special[i] ?? { load: 1 }))
    const [, joined] = layOutColumns(ranges, 1_000)
    expect(joined).toMatchObject({ load: 900, state: 'no-majority' })
    const zoomed = layOutColumns(ranges, 1_000, { start: ranges[2]!.start, end: ranges[3]!.end })
    expect(zoomed.map((column) => column.ranges.map(({ rangeId }) => rangeId))).toEqual([[1], [3], [4]])
  })

  it('let one silent replica show among joined leaders', () => {
    const ranges = rangesOf(manyRanges(5_000, (i) => (i === 1 ? { leader: 2, silent: [1] } : {})))
    const tiles = layOutTiles([layOutColumns(ranges, 1_000)[1]!], [1, 2, 3])
    expect(tiles.map(({ row, role }) => `${row} ${role}`)).toEqual(['0 silent', '1 leader', '2 follower'])
  })

  it('are grouped by keyspace, and do not pass off the load of one as that of another', () => {
    const starts = ['\x01', 'tour\x00a', 'tour\x00m', 'u\x010', 'u\x02']
    const columns = layOutColumns(rangesOf(starts.map((start, i) => ({ id: i + 2, start }))), 1_000)
    const labels = runsOf(columns, ({ ranges }) => ranges[0]!.group).map(({ label }) => label)
    expect(labels).toEqual([
      'system',
      'default, tour and others',
      'tour',
      'tour, u (hashed) and others',
      'u (hashed)',
      'other keyspaces',
    ])
  })
})

describe('motions', () => {
  const whole = { id: 2, start: '\x01' }
  const originOf = (id: string, before: SampleRange[], after: SampleRange[]) =>
    originsOf(tilesOf(...before), tilesOf(...after))[tilesOf(...after).findIndex((tile) => tile.id === id)]!

  it('are absent from the first map, and from one that has not changed', () => {
    expect(originsOf([], tilesOf(whole))).toEqual(tilesOf(whole))
    expect(originsOf(tilesOf(whole), tilesOf(whole))).toEqual(tilesOf(whole))
  })

  it('carry the mark of a leader to its new row', () => {
    const after = { ...whole, leader: 3 }
    expect(between(originOf('2:leader', [whole], [after]), tilesOf(after).at(-1)!, 0.25).row).toBe(0.5)
  })

  it('let the right half of a split grow out of the edge of its parent', () => {
    expect(originOf('3:2', [whole], [whole, { id: 3, start: 'a\x00m' }])).toMatchObject({ x: 1_000, width: 0, row: 1 })
  })

  it('slide a moved replica from its old node, and a learner from the leader', () => {
    expect(originOf('2:4', [whole], [{ ...whole, nodes: [1, 2, 4] }]).row).toBe(2)
    expect(originOf('2:4', [whole], [{ ...whole, nodes: [1, 2, 3, 4], learner: 4 }]).row).toBe(0)
  })
})
