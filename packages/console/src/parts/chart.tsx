import { useLayoutEffect, useRef, useState } from 'react'
import uPlot from 'uplot'
import { colorsOf, isDark, useWidth } from '../data/browser.js'
import { formatBytes, formatClock, formatPercent, formatRate } from '../model/format.js'
import type { SeriesValues } from '../model/series.js'
import { timeTicks } from '../model/time-axis.js'
import { type ChartMarker, thinMarks } from '../model/traffic.js'
import { Card } from './basics.js'

interface ChartProps {
  readonly title: string
  readonly timesMs: readonly number[]
  /** At most three: solid, dashed and dotted, so that colour is not the only difference. */
  readonly lines: readonly { readonly label: string; readonly values: SeriesValues }[]
  format(value: number | null | undefined): string
  readonly marks?: readonly ChartMarker[]
}

const HEIGHT = 170
/** Marks have a lane of their own above the plot, so they never cover a line. */
const LANE_HEIGHT = 16
/** Room for half of the last time label. */
const RIGHT_PADDING = 26
const MARK_SIZE = 9
const MARK_GAP = 11
/** Otherwise the first few samples would be stretched over the whole width. */
const SPAN_MIN_SECONDS = 60
const STROKES = ['stroke', 'stroke second', 'stroke third']
const POWERS_OF_TWO = Array.from({ length: 50 }, (_, i) => 2 ** i)

/** A card with lines over time. Its legend shows the values at the pointer, or else the latest. */
export function Chart({ title, timesMs, lines, format, marks }: ChartProps) {
  const drawnMarks = useRef(marks)
  const box = useRef<HTMLDivElement>(null)
  const [plot, setPlot] = useState<uPlot>()
  const [pointed, setPointed] = useState<number | null | undefined>()
  const [width, dark, lineCount] = [useWidth(box), isDark.use(), lines.length]

  useLayoutEffect(() => {
    const hooks = {
      setCursor: [({ cursor }: uPlot) => setPointed(cursor.idx)],
      drawAxes: [(drawn: uPlot) => drawMarks(drawn, drawnMarks.current ?? [])],
    }
    const size = { width: box.current!.clientWidth, height: HEIGHT }
    const created = new uPlot({ ...size, hooks, ...optionsOf(lineCount, format, dark) }, [[]], box.current!)
    setPlot(created)
    return () => created.destroy()
  }, [lineCount, format, dark])
  useLayoutEffect(() => plot?.setSize({ width, height: HEIGHT }), [plot, width])
  useLayoutEffect(() => {
    drawnMarks.current = marks
    plot?.setData([timesMs.map((ms) => ms / 1_000), ...lines.map(({ values }) => [...values])])
  }, [plot, timesMs, lines, marks])

  const legend = lines.map(({ label, values }, i) => (
    <span key={label} className="key">
      <i className={STROKES[i]} />
      {label} <b>{format(values.at(pointed ?? -1))}</b>
    </span>
  ))
  return (
    <Card title={title} tools={<div className="row">{legend}</div>}>
      <div className="card-body">
        <div ref={box} className="chart" style={{ height: HEIGHT }} role="img" aria-label={`${title} over time`} />
      </div>
    </Card>
  )
}

function drawMarks(plot: uPlot, marks: readonly ChartMarker[]): void {
  const { ctx, bbox } = plot
  const msAt = (x: number): number => 1_000 * plot.posToVal(x, 'x')
  const font = `${MARK_SIZE * devicePixelRatio}px sans-serif`
  ctx.save()
  Object.assign(ctx, { fillStyle: colorsOf('muted').muted, font, textAlign: 'center', textBaseline: 'top' })
  for (const { timeMs, symbol } of thinMarks(marks, msAt(MARK_GAP) - msAt(0))) {
    const x = Math.round(plot.valToPos(timeMs / 1_000, 'x', true))
    if (x >= bbox.left && x <= bbox.left + bbox.width) ctx.fillText(symbol, x, devicePixelRatio)
  }
  ctx.restore()
}

const spanOf = (first: number, last: number): [number, number] => [Math.min(first, last - SPAN_MIN_SECONDS), last]

function optionsOf(lineCount: number, format: ChartProps['format'], dark: boolean) {
  const { accent, second, muted, line } = colorsOf('accent', 'second', 'muted', 'line')
  const axis = { stroke: muted, font: `11px ${getComputedStyle(document.body).fontFamily}`, ticks: { show: false } }
  const valuesWidth = format === formatRate ? 44 : 58
  const fade = ({ ctx, bbox }: uPlot): CanvasGradient => {
    const gradient = ctx.createLinearGradient(0, bbox.top, 0, bbox.top + bbox.height)
    for (const [at, alpha] of [dark ? 0.22 : 0.14, 0].entries())
      gradient.addColorStop(at, accent.replace(')', `, ${alpha})`))
    return gradient
  }
  const styles: uPlot.Series[] = [
    { stroke: accent, fill: fade },
    { stroke: second, dash: [4, 3].map((pixels) => pixels * devicePixelRatio) },
    { stroke: muted, dash: [2, 2].map((pixels) => pixels * devicePixelRatio) },
  ]
  return {
    legend: { show: false },
    padding: [LANE_HEIGHT, RIGHT_PADDING, 0, 0],
    cursor: { y: false, drag: { x: false } },
    scales: {
      // uPlot's own bounds would stretch a single sample over a day.
      x: { range: ({ data: [times] }) => spanOf(times[0] ?? 0, times[times.length - 1] ?? 0) },
      y: { range: (_, __, max) => [0, format === formatPercent ? 1 : 1.15 * (max || 10)] },
    },
    axes: [
      {
        ...axis,
        size: 26,
        gap: 9,
        splits: ({ width }, _, first, last) => timeTicks(first, last, Math.max(1, width - valuesWidth - RIGHT_PADDING)),
        grid: { show: false },
        values: (_, ticks) => ticks.map((s) => formatClock(1_000 * s)),
      },
      {
        ...axis,
        size: valuesWidth,
        space: 36,
        grid: { stroke: line, width: 1 },
        values: (_, ticks) => ticks.map(format),
        ...(format === formatBytes && { incrs: POWERS_OF_TWO }),
      },
    ],
    series: [{}, ...styles.slice(0, lineCount).map((style) => ({ ...style, width: 1.75, points: { show: false } }))],
  } satisfies Partial<uPlot.Options>
}
