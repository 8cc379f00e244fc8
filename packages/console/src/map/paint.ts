import { colorsOf } from '../data/browser.js'
import { heatColor, heatOf } from '../model/load-scale.js'
import type { Column, Tile } from '../model/map-layout.js'
import { isSystem } from '../model/spans.js'

/** Above the rows are a bar for each column's load, and then the ids of the ranges. */
const BARS_HEIGHT = 36
export const HEAD_HEIGHT = BARS_HEIGHT + 24
/** In a narrower tile, the height shows the role instead of a mark. */
const MARKED_WIDTH_MIN = 12

/** The theme's colours by their CSS names, resolved because a canvas cannot read variables. */
type MapColors = Record<'muted' | 'line-strong' | 'critical' | 'warning' | 'idle', string>

export const mapColors = (): MapColors => colorsOf('muted', 'line-strong', 'critical', 'warning', 'idle')

export interface TileStyle {
  readonly colors: MapColors
  readonly rowHeight: number
  /** The load that has the brightest colour. */
  readonly top: number
  /** Columns differ by a pixel, but all must look alike. */
  readonly narrowest: number
}

const gapOf = (width: number): number => (width >= 24 ? 4 : width >= 9 ? 2 : width >= 5 ? 1 : 0)

export function paintHead(
  context: CanvasRenderingContext2D,
  columns: readonly Column[],
  { colors, top, narrowest }: TileStyle,
): void {
  const peak = Math.max(top / 10, ...columns.map(({ load }) => load))
  const gap = gapOf(narrowest)
  const radius = Math.min(3, gap)
  for (const { x, width, load } of columns) {
    const height = Math.max(2, Math.round(((BARS_HEIGHT - 4) * load) / peak))
    context.fillStyle = load > 0 ? heatColor(heatOf(load, top)) : colors['line-strong']
    if (radius === 0) context.fillRect(x, BARS_HEIGHT - height, width, height)
    else {
      context.beginPath()
      context.roundRect(x + gap / 2, BARS_HEIGHT - height, width - gap, height, [radius, radius, 0, 0])
      context.fill()
    }
  }

  const labelWidth = 6 + 7 * `${Math.max(...columns.map(({ ranges }) => ranges[0]!.rangeId))}`.length
  if (narrowest < labelWidth) return
  context.font = `500 11px ${getComputedStyle(document.body).fontFamily}`
  context.textAlign = 'center'
  for (const { x, width, ranges, state } of columns) {
    context.fillStyle = state === 'no-majority' ? colors.critical : colors.muted
    if (ranges.length === 1) context.fillText(`${ranges[0]!.rangeId}`, x + width / 2, BARS_HEIGHT + 16)
  }
}

export function paintTile(
  context: CanvasRenderingContext2D,
  tile: Tile,
  { colors, rowHeight, top, narrowest }: TileStyle,
): void {
  const { role, state, load } = tile
  const gap = gapOf(narrowest)
  const isMarked = narrowest >= MARKED_WIDTH_MIN || isSystem(tile.range)
  const width = Math.max(0, tile.width - gap)
  const height = (rowHeight - 4) * (isMarked ? 1 : { leader: 1, follower: 0.5, learner: 0.25, silent: 0.1 }[role])
  const [x, y] = [tile.x + tile.width / 2, HEAD_HEIGHT + (tile.row + 0.5) * rowHeight]
  const heat = heatOf(load, top)
  const trouble = state === 'no-majority' ? colors.critical : role === 'silent' ? colors.warning : undefined

  context.fillStyle = trouble ?? (load > 0 ? heatColor(heat) : colors.idle)
  if (role === 'leader') context.globalAlpha = 1
  else if (isMarked) context.globalAlpha = { follower: load > 0 ? 0.22 : 0.15, learner: 0.07, silent: 0.12 }[role]
  else context.globalAlpha = trouble === undefined ? 0.35 : 1
  if (gap < 2 && !isMarked) {
    // Whole pixels need no antialiasing, which would take most of the time.
    context.fillRect(tile.x, Math.round(y - height / 2), width, Math.round(height))
  } else {
    context.beginPath()
    context.roundRect(x - width / 2, y - height / 2, width, height, Math.min(6, width / 4))
    context.fill()
  }
  context.globalAlpha = 1
  if (!isMarked) return

  const radius = Math.min(role === 'learner' ? 6 : 4.25, width / 3.5, height / 4)
  context.beginPath()
  if (role === 'silent') {
    for (const side of [-radius, radius]) {
      context.moveTo(x - radius, y - side)
      context.lineTo(x + radius, y + side)
    }
  } else context.arc(x, y, role === 'leader' ? radius + 0.75 : radius, 0, 2 * Math.PI)
  context.lineWidth = 1.5
  context.setLineDash(role === 'learner' ? [2.4, 2.3] : [])
  context.strokeStyle = trouble ?? colors.muted
  context.fillStyle = heat > 0.55 ? '#10231f' : '#fff'
  if (role === 'leader') context.fill()
  else context.stroke()
}
