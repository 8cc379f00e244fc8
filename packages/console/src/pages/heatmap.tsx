import type { Heat } from '@cordillera/api'
import { Flame, Maximize2 } from 'lucide-react'
import { type KeyboardEvent, type PointerEvent, useLayoutEffect, useMemo, useRef, useState } from 'react'
import { clearCanvas, colorsOf, isDark, route, setParams, useWidth } from '../data/browser.js'
import { SLOW_POLL_MS, usePoll } from '../data/queries.js'
import type { Cluster, Range } from '../model/cluster.js'
import { formatClock, formatRate } from '../model/format.js'
import {
  gridOf,
  type HeatGrid,
  type HeatMeasure,
  type HeatOrder,
  type HeatZoom,
  hottestSpans,
} from '../model/heat-grid.js'
import { heatColor, heatOf, scaleTop } from '../model/load-scale.js'
import { indexOfKey, type Span, showBounds, spanLabel, spanParam, tryParseSpan } from '../model/spans.js'
import { Badge, Button, Card, Choice, Empty, Loaded, Notice, PageHead, Scroll } from '../parts/basics.js'
import { Bounds, IdLink, LoadScale } from '../parts/cluster-parts.js'

const MEASURES: readonly HeatMeasure[] = ['all', 'reads', 'writes']
const ORDERS: readonly HeatOrder[] = ['recent', 'peak']
const HEIGHT = 420
const KEY_LABELS_MAX = 18
const TIME_LABEL_WIDTH = 80
/** A few rows show a hot spot. The heatmap has the rest. */
const HOTTEST_SHOWN = 8
const TIP_WIDTH = 250
const ARROW_STEPS: Readonly<Record<string, readonly [across: number, down: number]>> = {
  ArrowLeft: [-1, 0],
  ArrowRight: [1, 0],
  ArrowUp: [0, -1],
  ArrowDown: [0, 1],
}

/** The range that holds the first key of a row now. */
const rangeAt = ({ ranges }: Cluster, { start }: Span): Range | undefined => ranges[indexOfKey(ranges, start)]

function zoomOf(params: URLSearchParams): HeatZoom | undefined {
  const span = tryParseSpan(params.get('zoom'))
  return span && { ...span, fromMs: Number(params.get('from')) || 0, toMs: Number(params.get('to')) || Infinity }
}

const setZoom = (zoom: HeatZoom | undefined): void =>
  setParams({ zoom: zoom && spanParam(zoom), from: zoom?.fromMs, to: zoom?.toMs })

export function HeatmapPage({ cluster }: { cluster: Cluster }) {
  const { params } = route.use()
  const measure = MEASURES.find((one) => one === params.get('measure')) ?? 'all'
  const zoom = useMemo(() => zoomOf(params), [params])
  const query = usePoll<Heat>('/v1/admin/heat', { everyMs: SLOW_POLL_MS })
  const heat = query.data
  const grid = useMemo(() => heat && gridOf(heat, measure, zoom), [heat, measure, zoom])
  const unit = measure === 'all' ? 'requests' : measure
  return (
    <>
      <PageHead title="Heatmap" lead="Where the load has been in the last hour. Time runs across, and keys run down.">
        {zoom && (
          <Button icon={Maximize2} onClick={() => setZoom(undefined)}>
            Show all
          </Button>
        )}
        <Choice label="Measure" options={MEASURES} value={measure} onChange={(measure) => setParams({ measure })} />
      </PageHead>
      {heat !== undefined && heat.silent.length > 0 && (
        <Notice tone="warning">The load of silent nodes may be missing: {heat.silent.join(', ')}.</Notice>
      )}
      {heat !== undefined && heat.restarted.length > 0 && (
        <Notice tone="neutral">
          The load of these nodes before their restart is missing: {heat.restarted.join(', ')}.
        </Notice>
      )}
      <Loaded query={{ ...query, data: grid }}>
        {(grid) =>
          grid.rows.length === 0 || grid.columns.length === 0 ? (
            <div className="card">
              <Empty icon={Flame} title={zoom ? 'No samples are left of that time' : 'No load has been measured yet'}>
                Every ten seconds, each node notes the busiest ranges that it has served. It keeps them for an hour.
              </Empty>
            </div>
          ) : (
            <>
              <div className="card">
                <HeatmapCanvas cluster={cluster} grid={grid} unit={unit} />
                <footer className="card-foot">
                  <span className="heat-help">
                    Drag to zoom, or use the arrow keys, + and −. Click to open the range. Hatched times have no sample.
                  </span>
                  <LoadScale top={scaleTop(grid.peak)} unit={unit} />
                </footer>
              </div>
              <Hottest cluster={cluster} grid={grid} />
            </>
          )
        }
      </Loaded>
    </>
  )
}

interface Cell {
  readonly column: number
  readonly row: number
}

function HeatmapCanvas({ cluster, grid, unit }: { cluster: Cluster; grid: HeatGrid; unit: string }) {
  const { rows, columns, timesMs } = grid
  const canvas = useRef<HTMLCanvasElement>(null)
  const box = useRef<HTMLDivElement>(null)
  const [width, dark] = [useWidth(box), isDark.use()]
  const [pointed, setPointed] = useState<Cell>()
  const [anchor, setAnchor] = useState<Cell>()
  // biome-ignore lint/correctness/useExhaustiveDependencies: the theme changes the CSS variables
  useLayoutEffect(() => paint(clearCanvas(canvas.current!, width, HEIGHT), grid, width), [grid, width, dark])

  const [cellWidth, cellHeight] = [width / columns.length, HEIGHT / rows.length]
  const nearest = (column: number, row: number): Cell => ({
    column: Math.max(0, Math.min(columns.length - 1, Math.floor(column))),
    row: Math.max(0, Math.min(rows.length - 1, Math.floor(row))),
  })
  const cellAt = ({ clientX, clientY, currentTarget }: PointerEvent): Cell => {
    const { left, top } = currentTarget.getBoundingClientRect()
    return nearest((clientX - left) / cellWidth, (clientY - top) / cellHeight)
  }
  const extent = (axis: keyof Cell, cell: Cell) =>
    [cell[axis], (anchor ?? cell)[axis]].sort((a, b) => a - b) as [number, number]
  const zoomTo = (first: Cell, last: Cell): void => {
    const [fromMs, toMs] = [timesMs[first.column]!, timesMs[last.column]!]
    setZoom({ fromMs, toMs, start: rows[first.row]!.start, end: rows[last.row]!.end })
  }
  const open = ({ row }: Cell): void => {
    const range = rangeAt(cluster, rows[row]!)
    if (range !== undefined) location.hash = `#/ranges/${range.rangeId}`
  }
  const onPointerUp = (event: PointerEvent): void => {
    const cell = cellAt(event)
    const [[from, to], [first, last]] = [extent('column', cell), extent('row', cell)]
    if (from < to || first < last) zoomTo(nearest(from, first), nearest(to, last))
    else if (anchor !== undefined) open(cell)
    leave()
  }
  const onKeyDown = (event: KeyboardEvent): void => {
    // Ctrl and + is the browser's own zoom.
    if (event.ctrlKey || event.metaKey || event.altKey) return
    const cell = nearest(pointed?.column ?? columns.length, pointed?.row ?? 0)
    const moved = (across: number, down: number): Cell => nearest(cell.column + across, cell.row + down)
    const step = ARROW_STEPS[event.key]
    if (step !== undefined) setPointed(pointed ? moved(...step) : cell)
    else if (event.key === '+') {
      const [across, down] = [columns.length >> 2, rows.length >> 2]
      const first = moved(-across, -down)
      zoomTo(first, moved(across, down))
      setPointed({ column: cell.column - first.column, row: cell.row - first.row })
    } else if (event.key === '-') {
      setZoom(undefined)
      leave()
    } else if (event.key === 'Enter') open(cell)
    else if (event.key === 'Escape') leave()
    else return
    event.preventDefault()
  }
  const leave = (): void => {
    setPointed(undefined)
    setAnchor(undefined)
  }
  const marker = (cell: Cell, row: Span) => {
    const load = columns[cell.column]?.[cell.row]
    const span = load?.span ?? row
    const [[from, to], [first, last]] = [extent('column', cell), extent('row', cell)]
    const [left, top, bottom] = [from * cellWidth, first * cellHeight, (last + 1) * cellHeight]
    return (
      <>
        <i className="pointed cell" style={{ left, top, width: (to + 1) * cellWidth - left, height: bottom - top }} />
        <div className="tip" style={{ left: Math.max(0, Math.min(width - TIP_WIDTH, left)), top: bottom + 8 }}>
          <div className="row">
            <strong className="grow">
              {formatRate(load?.rate)} {unit}/s
            </strong>
            <time className="muted">{formatClock(timesMs[cell.column])}</time>
          </div>
          <Bounds span={span} />
          <span className="muted">
            {spanLabel(span)}, now in range {rangeAt(cluster, row)?.rangeId}
          </span>
        </div>
      </>
    )
  }
  const [rowStep, timeStep] = [Math.ceil(rows.length / KEY_LABELS_MAX), Math.ceil(TIME_LABEL_WIDTH / cellWidth)]
  return (
    <div className="heat">
      <div className="heat-keys" aria-hidden>
        {rows.map(
          (span, row) =>
            row % rowStep === 0 && (
              <span key={span.start} className="clip" style={{ top: row * cellHeight }}>
                {(row === 0 || spanLabel(span) !== spanLabel(rows[row - rowStep]!)) && <b>{spanLabel(span)} </b>}
                <code>{showBounds(span)[0]}</code>
              </span>
            ),
        )}
      </div>
      <div
        ref={box}
        className="canvas-box"
        style={{ height: HEIGHT }}
        role="application"
        aria-label="Keys and times. Arrows choose a cell, Enter opens its range, plus zooms in, minus shows all."
        // biome-ignore lint/a11y/noNoninteractiveTabindex: it handles keys itself
        tabIndex={0}
        onKeyDown={onKeyDown}
        onBlur={leave}
        onPointerMove={(event) => setPointed(cellAt(event))}
        onPointerDown={(event) => event.button === 0 && setAnchor(cellAt(event))}
        onPointerUp={onPointerUp}
        onPointerLeave={leave}
      >
        <canvas
          ref={canvas}
          role="img"
          aria-label="Heatmap of the load. The table below lists the hottest keys."
          style={{ width, height: HEIGHT }}
        />
        <div aria-live="polite">{pointed && rows[pointed.row] && marker(pointed, rows[pointed.row]!)}</div>
      </div>
      <div className="heat-times" aria-hidden>
        {timesMs.map(
          (ms, i) =>
            i % timeStep === 0 &&
            i * cellWidth < width - 56 && (
              <time key={ms} style={{ left: i * cellWidth }}>
                {formatClock(ms - grid.stepMs)}
              </time>
            ),
        )}
      </div>
    </div>
  )
}

/** Draws one pixel per cell, and lets the browser enlarge it. Gaps leave the hatching behind it. */
function paint(context: CanvasRenderingContext2D, { rows, columns, peak }: HeatGrid, width: number): void {
  const rgba = (channels: number[]): number => new Uint32Array(Uint8Array.of(...channels, 255).buffer)[0]!
  const palette = Array.from({ length: 256 }, (_, i) =>
    rgba(
      heatColor(i / 255)
        .match(/\w\w/g)!
        .map((hex) => Number.parseInt(hex, 16)),
    ),
  )
  const idle = rgba(colorsOf('idle-cell')['idle-cell'].match(/\d+/g)!.map(Number))
  const image = new ImageData(columns.length, rows.length)
  const [pixels, top] = [new Uint32Array(image.data.buffer), scaleTop(peak)]
  for (const [x, column] of columns.entries()) {
    column?.forEach(({ rate }, y) => {
      pixels[y * columns.length + x] = rate > 0 ? palette[Math.round(255 * heatOf(rate, top))]! : idle
    })
  }
  const small = new OffscreenCanvas(image.width, image.height)
  small.getContext('2d')!.putImageData(image, 0, 0)
  // Shrinking without smoothing would drop whole rows, and a hot one among them.
  context.imageSmoothingEnabled = rows.length > HEIGHT * devicePixelRatio
  context.drawImage(small, 0, 0, width, HEIGHT)
}

function Hottest({ cluster, grid }: { cluster: Cluster; grid: HeatGrid }) {
  const { params } = route.use()
  const order = ORDERS.find((one) => one === params.get('order')) ?? 'recent'
  const hottest = useMemo(() => hottestSpans(grid, order, HOTTEST_SHOWN), [grid, order])
  if (hottest.length === 0) return null
  return (
    <Card
      title="Hottest keys"
      tools={<Choice label="Order" options={ORDERS} value={order} onChange={(order) => setParams({ order })} />}
    >
      <Scroll label="Table of the hottest keys">
        <table>
          <thead>
            <tr>
              <th>Keys</th>
              <th>Now in</th>
              <th className="number">Latest/s</th>
              <th className="number">Mean/s</th>
              <th className="number">Peak/s</th>
              <th className="number">Peak at</th>
            </tr>
          </thead>
          <tbody>
            {hottest.map(({ span, latest, peak, peakAtMs, mean }) => (
              <tr key={spanParam(span)}>
                <td>
                  <div className="keys-cell">
                    <Badge tone="neutral" label={spanLabel(span)} /> <Bounds span={span} />
                  </div>
                </td>
                <td>
                  <IdLink kind="range" id={rangeAt(cluster, span)?.rangeId ?? 1} />
                </td>
                <td className="number">{formatRate(latest)}</td>
                <td className="number">{formatRate(mean)}</td>
                <td className="number">{formatRate(peak)}</td>
                <td className="number muted">{formatClock(peakAtMs)}</td>
              </tr>
            ))}
          </tbody>
        </table>
      </Scroll>
    </Card>
  )
}
