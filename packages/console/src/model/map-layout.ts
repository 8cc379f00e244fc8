import type { RangeState } from '@cordillera/api'
import { RANGE_STATES, type Range, type Role } from './cluster.js'
import { indexOfKey, overlaps, type Span } from './spans.js'

/** One range, or several neighbours that are too narrow to be seen by themselves. */
export interface Column {
  readonly x: number
  readonly width: number
  readonly ranges: readonly Range[]
  /** The highest load and the worst state among the ranges. */
  readonly load: number
  readonly state: RangeState
}

/** A mark on the map. Its id stays the same while it moves. */
export interface Tile {
  readonly id: string
  readonly range: Range
  readonly role: Role
  readonly state: RangeState
  readonly load: number
  readonly x: number
  readonly width: number
  /** Fractional during a motion. */
  readonly row: number
}

export const COLUMN_WIDTH_MIN = 3
const SYSTEM_WIDTH = 48
const SYSTEM_GAP = 12

/** The system range is always first, and keeps its width. The ranges in `zoom` share the rest. */
export function layOutColumns(ranges: readonly Range[], width: number, zoom?: Span): Column[] {
  const [system, ...others] = ranges
  if (system === undefined) return []
  const shown = zoom === undefined ? others : others.filter((range) => overlaps(range, zoom))
  const systemWidth = Math.min(SYSTEM_WIDTH, width / 8)
  const left = systemWidth + SYSTEM_GAP
  const count = Math.min(shown.length, Math.max(1, Math.floor((width - left) / COLUMN_WIDTH_MIN)))
  // Whole pixels keep the edges sharp.
  const edge = (i: number): number => Math.round(left + ((width - left) * i) / count)
  const first = (i: number): number => Math.floor((shown.length * i) / count)
  const columns = Array.from({ length: count }, (_, i) =>
    columnOf(shown.slice(first(i), first(i + 1)), edge(i), edge(i + 1) - edge(i)),
  )
  return [columnOf([system], 0, systemWidth), ...columns]
}

function columnOf(ranges: readonly Range[], x: number, width: number): Column {
  let load = 0
  let state: RangeState = 'ok'
  for (const range of ranges) {
    load = Math.max(load, range.load)
    if (RANGE_STATES[range.state].rank > RANGE_STATES[state].rank) state = range.state
  }
  return { x, width, ranges, load, state }
}

/** Joins neighbouring columns that have the same label. */
export function runsOf<Label>(columns: readonly Column[], labelOf: (column: Column) => Label) {
  const runs: { label: Label; x: number; width: number }[] = []
  for (const column of columns) {
    const [label, last] = [labelOf(column), runs.at(-1)]
    if (last !== undefined && last.label === label) last.width = column.x + column.width - last.x
    else runs.push({ label, x: column.x, width: column.width })
  }
  return runs
}

/** In a joined column, a node's tile shows the role that comes last here. */
const ROLE_RANKS = { follower: 0, leader: 1, learner: 2, silent: 3 } satisfies Record<Role, number>

/** A single range's leader has a follower's tile under its own, which stays when it moves. */
export function layOutTiles(columns: readonly Column[], nodeIds: readonly number[]): Tile[] {
  const replicas: Tile[] = []
  const leaders: Tile[] = []
  for (const { x, width, ranges, state } of columns) {
    const range = ranges[0]!
    const byNode = new Map<number, { role: Role; load: number }>()
    for (const { load, replicas } of ranges) {
      for (const { nodeId, role } of replicas) {
        const known = byNode.get(nodeId)
        const order = known === undefined ? 1 : ROLE_RANKS[role] - ROLE_RANKS[known.role] || load - known.load
        if (order > 0) byNode.set(nodeId, { role, load })
      }
    }
    for (const [nodeId, { role, load }] of byNode) {
      const row = nodeIds.indexOf(nodeId)
      if (row < 0) continue
      const id = `${range.rangeId}:${nodeId}`
      const mayMove = role === 'leader' && ranges.length === 1
      replicas.push({ id, role: mayMove ? 'follower' : role, range, state, load, x, width, row })
      if (mayMove) leaders.push({ id: `${range.rangeId}:leader`, role, range, state, load, x, width, row })
    }
  }
  return [...replicas, ...leaders]
}

/**
 * Compares two maps, and returns the place from which each tile of the second one arrives:
 * - A tile that existed comes from its old place, so a leader's mark jumps to its new row.
 * - A new replica comes from the one that it replaces, or else from the leader that fills it.
 * - A new range grows out of the right edge of the range that held its first key.
 */
export function originsOf(before: readonly Tile[], after: readonly Tile[]): Tile[] {
  const byId = new Map(before.map((tile) => [tile.id, tile]))
  const kept = new Set(after.map(({ id }) => id))
  const anyOfRange = new Map(before.map((tile) => [tile.range, tile]))
  const oldRanges = [...anyOfRange.keys()]
  return after.map((tile) => {
    const parent = oldRanges[indexOfKey(oldRanges, tile.range.start)]
    const same = byId.get(tile.id)
    if (same !== undefined || parent === undefined) return same ?? tile
    const old = anyOfRange.get(parent)!
    if (parent.rangeId !== tile.range.rangeId) return { ...tile, x: old.x + old.width, width: 0 }
    const replaced = parent.replicas.map(({ nodeId }) => `${parent.rangeId}:${nodeId}`).find((id) => !kept.has(id))
    const source = tile.role === 'leader' ? undefined : byId.get(replaced ?? `${parent.rangeId}:leader`)
    return { ...tile, x: old.x, width: old.width, row: source?.row ?? tile.row }
  })
}

/** The tile at `fraction` of its way, from 0 to 1. */
export function between(origin: Tile, target: Tile, fraction: number): Tile {
  const mix = (name: 'x' | 'width' | 'row'): number => origin[name] + (target[name] - origin[name]) * fraction
  return { ...target, x: mix('x'), width: mix('width'), row: mix('row') }
}
