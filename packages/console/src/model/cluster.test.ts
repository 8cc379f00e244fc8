import type { Heat, Whoami } from '@cordillera/api'
import { expect, it } from 'vitest'
import { manyRanges, overviewOf } from '../testing/overviews.js'
import { clusterOf, splitAdvice, total } from './cluster.js'
import { gridOf, hottestSpans } from './heat-grid.js'
import { LOCKS_KEYSPACE } from './key-tree.js'
import { selectRanges } from './range-list.js'
import { grantedPrefixes, mayWrite } from './rights.js'
import { meanMsOf, rateOf, updateHistory } from './series.js'
import { showBounds, spanParam, tryParseSpan } from './spans.js'

it('reads a span back from an address, and ignores a damaged one', () => {
  for (const span of [
    { start: '', end: null },
    { start: 'a\x00.', end: 'b\xff' },
  ]) {
    expect(tryParseSpan(spanParam(span))).toEqual(span)
  }
  expect([null, '', 'YQ', '%.%'].map(tryParseSpan)).toEqual(Array(4).fill(undefined))
})

it('appends new samples to a history of six hours, and starts again after a restart', async () => {
  const hours = (...counts: number[]): number[] => counts.map((count) => count * 3_600_000)
  const known = { timesMs: hours(1, 2, 3), series: [{ name: 'a', values: [1, 2, 3] }] }
  const series = ['a', 'new'].map((name) => ({ name, values: [3, 7] }))
  expect(await updateHistory(known, async () => ({ timesMs: hours(3, 7), series }))).toEqual({
    timesMs: hours(2, 3, 7),
    series: [
      { name: 'a', values: [2, 3, 7] },
      { name: 'new', values: [null, 3, 7] },
    ],
  })
  const restarted = { timesMs: hours(4, 5), series }
  expect(await updateHistory(known, async () => restarted)).toEqual(restarted)
})

it('keeps the figures of a range without a leader unknown', () => {
  const [, range] = clusterOf(overviewOf([{ id: 2, start: '\x01', leader: null, silent: [1, 2] }])).ranges
  expect(range).toMatchObject({ bytes: null, reads: null, lag: null })
  expect(range!.replicas.map(({ role }) => role)).toEqual(['silent', 'silent', 'follower'])
  expect(total([range!], 'reads')).toBeNull()
})

it('names the keyspace of a bound only if it is another one', () => {
  expect(showBounds({ start: '\x01', end: 'a\x00m' })).toEqual([undefined, 'm'])
  expect(showBounds({ start: 'a\x00m', end: 'b\x00\xff' })).toEqual(['a › m', 'b › \\xff'])
})

it('filters and sorts ranges', () => {
  const { ranges } = clusterOf(
    overviewOf(manyRanges(3, (i) => ({ load: i, ...(i === 1 && { nodes: [1, 4], state: 'degraded' }) }))),
  )
  const ids = (query: string) => selectRanges(ranges, new URLSearchParams(query)).map(({ rangeId }) => rangeId)
  expect(ids('')).toEqual([4, 3, 1, 2])
  expect(ids('sort=key&reverse=true')).toEqual([4, 3, 2, 1])
  expect(ids('sort=constructor')).toEqual(ids(''))
  expect(ids('keyspace=orders&key=00001x')).toEqual([3])
  expect(ids('keyspace=default')).toEqual([2])
  expect([ids('node=4'), ids('attention=true')]).toEqual([[3], [3]])
})

it('finds the commands in advice', () => {
  const advice =
    'start it; cordillera doctor --data DIR says why. Only if it is lost: cordillera node decommission 3, then cordillera settings set a=true'
  const commands = ['cordillera doctor --data DIR', 'cordillera node decommission 3', 'cordillera settings set a=true']
  const parts = splitAdvice(advice)
  expect(parts.filter(({ isCommand }) => isCommand).map(({ text }) => text)).toEqual(commands)
  expect(parts.map(({ text }) => text).join('')).toBe(advice)
})

it.each(['cordillera wait balanced', 'cordillera rebalance resume'])('offers the whole of %s to copy', (command) => {
  expect(splitAdvice(`run ${command}`)[1]).toEqual({ text: command, isCommand: true })
})

it('derives rates from counters, but not across a restart', () => {
  const series = [
    { name: 'a_sum{kind="x"}', values: [0, 1, 0, 0] },
    { name: 'a_sum{kind="y"}', values: [null, 1, 0, 0] },
    { name: 'a_count', values: [0, 100, 0, 0] },
  ]
  const history = { timesMs: [0, 10_000, 20_000, 30_000], series }
  expect(rateOf(history, 'a_count')).toEqual([null, 10, null, 0])
  expect(meanMsOf(history, 'a')).toEqual([null, 20, null, null])
})

it('zooms the heatmap by keys and times, and keeps gaps apart from idle times', () => {
  const [readsPerSec, writesPerSec] = [
    [[1, 2, 0], null, [3, 8, 0]],
    [[0, 1, 0], null, [0, 1, 0]],
  ]
  const heat: Heat = {
    stepMs: 10,
    timesMs: [0, 10, 20],
    rows: ['a', 'm', 't'],
    readsPerSec,
    writesPerSec,
    continuedRows: [[], [], []],
    silent: [],
    restarted: [],
  }
  expect(gridOf(heat, 'reads', { fromMs: 10, toMs: 20, start: 'n', end: 't' })).toMatchObject({
    columns: [null, [{ rate: 8 }]],
    peak: 8,
  })
  expect(hottestSpans(gridOf(heat, 'all'), 'peak', 8)).toMatchObject([
    { span: { start: 'm' }, peak: 9, peakAtMs: 20, mean: 6 },
    { peak: 3 },
  ])
})

it('offers only what the grants allow', () => {
  const grants = [
    { access: 'read', keyspace: 'orders', prefix: 'eu/' },
    { access: 'write', keyspace: 'orders', prefix: 'eu/de/' },
  ] as const
  const me: Whoami = {
    enforced: true,
    user: 'ada',
    roles: [],
    isAdmin: false,
    isViewer: false,
    canReadAll: false,
    canWriteAll: false,
    grants,
  }
  expect(['orders', 'default', LOCKS_KEYSPACE].map((name) => grantedPrefixes(me, 'read', name))).toEqual([
    ['eu/'],
    [],
    ['orders\x00eu/'],
  ])
  expect(['eu/fr/1', 'eu/de/1'].map((key) => mayWrite(me, 'orders', key))).toEqual([false, true])
})
