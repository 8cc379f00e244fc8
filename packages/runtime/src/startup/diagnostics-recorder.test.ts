import type { NodeHistory } from '@cordillera/api'
import { silentLogger } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { expect, test, vi } from 'vitest'
import { DiagnosticsRecorder } from './diagnostics-recorder.js'

const historyOf = (recorder: DiagnosticsRecorder): NodeHistory => JSON.parse(recorder.history())

test('the last 2,000 events are kept, and all are passed on', () => {
  const recorder = new DiagnosticsRecorder(new ManualClock())
  const info = vi.fn()
  const logger = recorder.wrap({ ...silentLogger, info })
  for (let i = 0; i < 2_005; i++) logger.info('counted', { i })
  logger.debug('noise')
  const { events } = historyOf(recorder)
  expect([events.length, events[0]!.i, events.at(-1)!.i]).toEqual([2_000, 5, 2_004])
  expect(info).toHaveBeenCalledTimes(2_005)
})

test('buffers are left out, and huge or circular fields do no harm', () => {
  const recorder = new DiagnosticsRecorder(new ManualClock())
  const logger = recorder.wrap(silentLogger)
  const circle: unknown[] = []
  circle.push(circle)
  logger.error('plain', { data: Buffer.from('secret'), error: new Error('broken') })
  logger.warn('circular', { circle })
  logger.warn('huge', { list: Array(10_000).fill(1) })
  expect(historyOf(recorder).events).toMatchObject([
    { data: '(6 bytes)', error: expect.stringContaining('broken') },
    { event: 'circular', fieldsOmitted: true },
    { event: 'huge', fieldsOmitted: true },
  ])
})

test('samples cover six hours, and a new series does not shift the others', async () => {
  const clock = new ManualClock()
  const recorder = new DiagnosticsRecorder(clock)
  const series: [string, number][] = [['old', 1]]
  recorder.startSampling(() => series)
  for (let i = 0; i < 2_200; i++) await clock.next()
  series.unshift(['new', 2])
  const { names, samples } = historyOf(recorder).metrics
  expect(samples.at(-1)![0]! - samples[0]![0]!).toBe(6 * 3_600 - 10)
  expect([names, samples[0]!, samples.at(-1)!].map((row) => row.slice(3))).toEqual([['old', 'new'], [1], [1, 2]])
})

test('sampling survives a lack of file descriptors', () => {
  const rss = vi.spyOn(process.memoryUsage, 'rss').mockImplementation(() => {
    throw new Error('EMFILE')
  })
  expect(historyOf(new DiagnosticsRecorder(new ManualClock())).metrics.samples[0]![2]).toBeNull()
  rss.mockRestore()
})

test('metrics are selected by name and time, and a later series starts with nulls', () => {
  const clock = new ManualClock()
  const recorder = new DiagnosticsRecorder(clock)
  const series: [string, number][] = [['errors{code="A"}', 1]]
  recorder.startSampling(() => series).cancel()
  recorder.sample()
  const firstMs = Math.round(clock.wallMs())
  clock.advance(10_000)
  series.push(['errors{code="B"}', 2], ['errors_other', 3])
  recorder.sample()
  expect(JSON.parse(recorder.metrics(['errors', 'unknown'], -1))).toEqual({
    timesMs: [firstMs, firstMs + 10_000],
    series: [
      { name: 'errors{code="A"}', values: [1, 1] },
      { name: 'errors{code="B"}', values: [null, 2] },
    ],
  })
  expect(JSON.parse(recorder.metrics(['errors_other'], firstMs)).series).toEqual([
    { name: 'errors_other', values: [3] },
  ])
  expect(JSON.parse(recorder.metrics(null, 0)).names.slice(-2)).toEqual(['errors', 'errors_other'])
})
