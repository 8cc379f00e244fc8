import { addUsage, loadOf, NO_USAGE, type Usage } from './resources.js'

/**
 * The acceptable values around a target. Balancing starts when a node leaves the outer band, and
 * continues until it is in the inner band, which is half as wide. A node's cost is its squared
 * distance from the inner band. Decision 0004 shows why balancing by these costs terminates.
 */
export interface ToleranceBand {
  readonly target: number
  /** The distance that costs 1. It is the target, unless that is very small. Always positive. */
  readonly unit: number
  readonly low: number
  readonly high: number
  readonly innerLow: number
  readonly innerHigh: number
}

export function bandAround(target: number, width: number, unit: number): ToleranceBand {
  return {
    target,
    unit: Math.max(unit, 1),
    low: target - width,
    high: target + width,
    innerLow: target - width / 2,
    innerHigh: target + width / 2,
  }
}

/** Both bands always include the integers on either side of the target. */
export function countBand(target: number, tolerance: number): ToleranceBand {
  const around = (fraction: number): readonly [number, number] => [
    Math.min(Math.floor(target + ROUNDING), target * (1 - fraction)),
    Math.max(Math.ceil(target - ROUNDING), target * (1 + fraction)),
  ]
  const [low, high] = around(tolerance)
  const [innerLow, innerHigh] = around(tolerance / 2)
  return { target, unit: Math.max(target, 1), low, high, innerLow, innerHigh }
}

export function isOutside(band: ToleranceBand, value: number): boolean {
  return value < band.low || value > band.high
}

export function costOf(band: ToleranceBand, value: number): number {
  const excess = Math.max(0, value - band.innerHigh, band.innerLow - value) / band.unit
  return excess * excess
}

/** Every resource above the band costs, so that a move which relieves only one of them gains. */
export function costOfUsage(band: ToleranceBand, usage: Usage): number {
  const above = (value: number): number => (value > band.innerHigh ? costOf(band, value) : 0)
  const load = loadOf(usage)
  return load <= band.innerHigh ? costOf(band, load) : above(usage.cpu) + above(usage.written) + above(usage.sent)
}

/** The part of a `ProjectedRange` that makes its load. */
interface RangeLoad {
  readonly asLeader: Usage
  readonly asFollower: Usage
  readonly load: number
  readonly members: { readonly length: number }
}

/** Its target is the load of a node of size 1, leaving out hot ranges and their leaders. */
export interface LoadBand<Range> extends ToleranceBand {
  /** Ranges that exceed the share of the largest node on their own. */
  readonly hotRanges: ReadonlySet<Range>
}

/** `sizes` has one entry for each node, largest first. Each hot range takes up the largest left. */
export function loadBand<Range extends RangeLoad>(
  ranges: readonly Range[],
  sizes: readonly number[],
  tolerance: number,
  loadMinPerSec: number,
  countsFollowers = true,
): LoadBand<Range> {
  const hotRanges = new Set<Range>()
  let rest = NO_USAGE
  for (const { asLeader, asFollower, members } of ranges)
    rest = addUsage(addUsage(rest, asLeader), asFollower, countsFollowers ? members.length - 1 : 0)
  const nodes = sizes.length
  let others = sizes
  const shareOfRest = (): number => loadOf(rest) / others.reduce((sum, size) => sum + size, 0)
  // A range that is set aside stays hot, even if the share then rises in another part of the usage.
  for (let isStable = nodes === 0; !isStable;) {
    const share = shareOfRest() * others[0]!
    const found = ranges.filter((range) => range.load > share && range.load >= loadMinPerSec && !hotRanges.has(range))
    for (const range of found) {
      hotRanges.add(range)
      rest = addUsage(rest, range.asLeader, -1)
    }
    others = others.slice(Math.min(found.length, others.length - 1))
    isStable = found.length === 0
  }
  const share = nodes === 0 ? 0 : Math.max(0, shareOfRest())
  return { hotRanges, ...bandAround(share, Math.max(share * tolerance, loadMinPerSec), Math.max(share, loadMinPerSec)) }
}

/** The same band around another target. */
export function shiftBand(band: ToleranceBand, target: number): ToleranceBand {
  return bandAround(target, band.high - band.target, band.unit)
}

/** A node's load, counting its largest range as at most one even share. */
export function movableLoad({ target }: ToleranceBand, load: number, largest: number): number {
  return load - Math.max(0, largest - target)
}

/** Gains must exceed twice the losses, so that noise cannot make the reverse move worthwhile. */
export function isWorthwhile(...gains: readonly number[]): boolean {
  let total = 0
  for (const gain of gains) total += gain < 0 ? gain * 2 : gain
  return total > ROUNDING
}

/** Smaller differences may be rounding errors. */
export const ROUNDING = 1e-9
