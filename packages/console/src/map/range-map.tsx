import { Maximize2, Table2, ZoomIn } from 'lucide-react'
import {
  type KeyboardEvent,
  type PointerEvent,
  type ReactNode,
  useLayoutEffect,
  useMemo,
  useRef,
  useState,
} from 'react'
import { clearCanvas, isDark, prefersReducedMotion, route, setParams, useWidth } from '../data/browser.js'
import { type Cluster, nodeStatus, RANGE_STATES } from '../model/cluster.js'
import { formatBytes, formatRate, plural } from '../model/format.js'
import { scaleTop } from '../model/load-scale.js'
import { between, type Column, layOutColumns, layOutTiles, originsOf, runsOf, type Tile } from '../model/map-layout.js'
import { type Span, spanParam, tryParseSpan } from '../model/spans.js'
import { Badge, Button, Card } from '../parts/basics.js'
import { Bounds, LoadScale } from '../parts/cluster-parts.js'
import { HEAD_HEIGHT, mapColors, paintHead, paintTile } from './paint.js'

/** Long enough for the eye to follow a tile, and over well before the next overview. */
const MOTION_MS = 300
/** More tiles than this are too small to follow, so they change without a motion. */
const MOVING_TILES_MAX = 1_000
const TIP_WIDTH = 250

/** The zoom has keys and not columns, so that it keeps its place through splits. */
const setZoom = (zoom: Span | undefined): void => setParams({ zoom: zoom && spanParam(zoom) })

/** A row for each node and a column for each range, on one canvas. */
export function RangeMap({ cluster }: { cluster: Cluster }) {
  const { ranges, members } = cluster
  const box = useRef<HTMLDivElement>(null)
  const width = useWidth(box)
  const zoomParam = route.use().params.get('zoom')
  const zoom = useMemo(() => tryParseSpan(zoomParam), [zoomParam])
  const columns = useMemo(() => layOutColumns(ranges, width, zoom), [ranges, width, zoom])
  const top = scaleTop(ranges.reduce((peak, { load }) => Math.max(peak, load), 0))
  const rowHeight = members.length <= 6 ? 46 : members.length <= 12 ? 38 : 24
  const height = HEAD_HEIGHT + rowHeight * members.length

  const zoomTo = (first: number, last: number): void => {
    const chosen = columns.slice(Math.max(1, first), last + 1).flatMap((column) => column.ranges)
    if (chosen.length > 0) setZoom({ start: chosen[0]!.start, end: chosen.at(-1)!.end })
  }
  const tools = (
    <>
      {zoom !== undefined && (
        <Button icon={Maximize2} kind="quiet" onClick={() => setZoom(undefined)}>
          Show all
        </Button>
      )}
      {columns.length > 24 && (
        <Button icon={ZoomIn} kind="quiet" onClick={() => zoomTo(columns.length >> 2, (3 * columns.length) >> 2)}>
          Zoom in
        </Button>
      )}
      <a className="button quiet" href="#/ranges">
        <Table2 /> Table
      </a>
    </>
  )
  return (
    <Card title="Ranges on nodes" tools={tools}>
      <div className="card-body map">
        <ul className={rowHeight < 30 ? 'map-nodes dense' : 'map-nodes'}>
          {members.map((node) => {
            const { label, tone } = nodeStatus(node, cluster)
            return (
              <li key={node.nodeId} style={{ height: rowHeight }} data-tone={tone}>
                <a href={`#/nodes/${node.nodeId}`}>
                  <i className="dot" />
                  <strong>Node {node.nodeId}</strong>
                  <span className={tone === 'critical' ? 'toned clip' : 'muted clip'}>
                    {tone === 'good' ? `Leads ${formatRate(node.leaders)} of ${formatRate(node.replicas)}` : label}
                  </span>
                </a>
              </li>
            )
          })}
        </ul>
        <div ref={box}>
          <div className="map-groups">
            {runsOf(columns, (column) => column.ranges[0]!.group).map(({ label, x, width }) => (
              <span key={x} className="clip" title={label} style={{ left: x, width }}>
                {width >= 44 && label}
              </span>
            ))}
          </div>
          <Pointer {...{ columns, width, height, zoomTo }} zoomOut={() => setZoom(undefined)}>
            {width > 0 && <Tiles {...{ cluster, columns, width, height, rowHeight, top }} />}
          </Pointer>
        </div>
      </div>
      <footer className="card-foot">
        {['leader', 'follower', 'learner', 'silent'].map((role) => (
          <span key={role} className="key">
            <i className={`mark ${role}`} /> {role}
          </span>
        ))}
        <span className="grow" />
        <LoadScale top={top} unit="requests" />
      </footer>
    </Card>
  )
}

interface Area {
  readonly columns: readonly Column[]
  readonly width: number
  readonly height: number
}

function Tiles({
  cluster,
  columns,
  width,
  height,
  rowHeight,
  top,
}: Area & { cluster: Cluster; rowHeight: number; top: number }) {
  const canvas = useRef<HTMLCanvasElement>(null)
  const painted = useRef<readonly Tile[]>([])
  const dark = isDark.use()
  // biome-ignore lint/correctness/useExhaustiveDependencies: the theme changes the CSS variables
  const colors = useMemo(mapColors, [dark])
  useLayoutEffect(() => {
    const tiles = layOutTiles(
      columns,
      cluster.members.map(({ nodeId }) => nodeId),
    )
    const origins =
      tiles.length > MOVING_TILES_MAX || prefersReducedMotion.matches ? tiles : originsOf(painted.current, tiles)
    const isMoving = origins.some(
      ({ x, width, row }, i) => x !== tiles[i]!.x || width !== tiles[i]!.width || row !== tiles[i]!.row,
    )
    const look = { colors, rowHeight, top, narrowest: Math.min(...columns.map((column) => column.width)) }
    const startMs = performance.now()
    let frame = 0
    function paint(): void {
      const fraction = isMoving ? 1 - (1 - Math.min(1, (performance.now() - startMs) / MOTION_MS)) ** 3 : 1
      painted.current = fraction === 1 ? tiles : tiles.map((tile, i) => between(origins[i]!, tile, fraction))
      const context = clearCanvas(canvas.current!, width, height)
      paintHead(context, columns, look)
      for (const tile of painted.current) paintTile(context, tile, look)
      if (fraction < 1) frame = requestAnimationFrame(paint)
    }
    paint()
    return () => cancelAnimationFrame(frame)
  }, [cluster, columns, width, height, rowHeight, top, colors])
  const leaderless = runsOf(columns, ({ state }) => state).filter(({ label }) => label === 'no-leader')
  return (
    <>
      <canvas ref={canvas} style={{ width, height }} />
      {leaderless.map(({ x, width }) => (
        <i key={x} className="leaderless" style={{ left: x, width, top: HEAD_HEIGHT }} />
      ))}
    </>
  )
}

/** Lets the mouse and the keyboard point at a column, open it, and zoom into several. */
function Pointer(props: Area & { zoomTo(first: number, last: number): void; zoomOut(): void; children: ReactNode }) {
  const { columns, width, height, zoomTo } = props
  const [pointed, setPointed] = useState<number>()
  const [anchor, setAnchor] = useState<number>()
  const column = columns[pointed ?? -1]
  const other = columns[anchor ?? -1] ?? column

  const indexAt = ({ clientX, currentTarget }: PointerEvent): number => {
    const offset = clientX - currentTarget.getBoundingClientRect().left
    return Math.max(
      0,
      columns.findLastIndex(({ x }) => x <= offset),
    )
  }
  const open = (index: number): void => {
    const [range, second] = columns[index]?.ranges ?? []
    if (second !== undefined) zoomTo(index - 1, index + 1)
    else if (range !== undefined) location.hash = `#/ranges/${range.rangeId}`
  }
  const onPointerUp = (event: PointerEvent): void => {
    const index = indexAt(event)
    if (anchor === index) open(index)
    else if (anchor !== undefined) zoomTo(Math.min(anchor, index), Math.max(anchor, index))
    setAnchor(undefined)
  }
  const onKeyDown = (event: KeyboardEvent): void => {
    const [at, last] = [pointed ?? 0, columns.length - 1]
    const target = { ArrowLeft: at - 1, ArrowRight: (pointed ?? -1) + 1, Home: 0, End: last }[event.key]
    if (target !== undefined) setPointed(Math.max(0, Math.min(last, target)))
    else if (event.key === 'Enter') open(at)
    else if (event.key === 'ArrowUp') zoomTo(at - (last >> 2), at + (last >> 2))
    else if (event.key === 'ArrowDown') props.zoomOut()
    else if (event.key === 'Escape') setPointed(undefined)
    else return
    event.preventDefault()
  }
  const leave = (): void => {
    setPointed(undefined)
    setAnchor(undefined)
  }
  const left = column && other ? Math.min(column.x, other.x) : 0
  return (
    <div
      className="canvas-box"
      style={{ height }}
      role="application"
      aria-label="Map of ranges. Left and right choose a range, Enter opens it, up and down zoom."
      // biome-ignore lint/a11y/noNoninteractiveTabindex: it handles keys itself
      tabIndex={0}
      onPointerMove={(event) => setPointed(indexAt(event))}
      onPointerDown={(event) => event.button === 0 && setAnchor(indexAt(event))}
      onPointerLeave={leave}
      onBlur={leave}
      {...{ onPointerUp, onKeyDown }}
    >
      {props.children}
      <div aria-live="polite">
        {column && other && (
          <>
            <i
              className="pointed"
              style={{ left, width: Math.max(column.x + column.width, other.x + other.width) - left }}
            />
            <div
              className="tip"
              style={{
                left: Math.min(width - TIP_WIDTH, Math.max(0, column.x + (column.width - TIP_WIDTH) / 2)),
                top: height + 6,
              }}
            >
              <ColumnFacts column={column} />
            </div>
          </>
        )}
      </div>
    </div>
  )
}

function ColumnFacts({ column: { ranges, state, load } }: { column: Column }) {
  const first = ranges[0]!
  const followers = first.replicas.filter(({ role }) => role !== 'leader')
  return (
    <>
      <div className="row">
        <strong className="grow">
          {ranges.length === 1 ? `Range ${first.rangeId}` : plural(ranges.length, 'range')}
        </strong>
        <Badge {...RANGE_STATES[state]} />
      </div>
      <Bounds span={{ start: first.start, end: ranges.at(-1)!.end }} />
      {ranges.length > 1 ? (
        <span className="muted">Up to {formatRate(load)} requests/s. Click to zoom in.</span>
      ) : (
        <span className="muted">
          {formatRate(first.reads)} reads/s · {formatRate(first.writes)} writes/s · {formatBytes(first.bytes)}
          <br />
          {first.leader !== null && `Node ${first.leader} leads. `}
          {followers.map(({ nodeId, role }) => `Node ${nodeId} ${ROLE_VERBS[role]}. `)}
        </span>
      )}
    </>
  )
}

const ROLE_VERBS = { leader: 'leads', follower: 'follows', learner: 'catches up', silent: 'is silent' }
