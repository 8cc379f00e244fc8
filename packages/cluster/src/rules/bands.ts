import type { ProjectedRange, Projection } from './projection.js'

/**
 * The acceptable values around a mean. Balancing starts when a node leaves the outer band, and
 * continues until it is in the inner band, which is half as wide. A node's cost is its squared
 * distance from the inner band. Every move lowers the total cost, so balancing terminates.
 */
export interface Band {
  /** The unit of cost; always positive. */
  readonly mean: number
  readonly low: number
  readonly high: number
  readonly innerLow: number
  readonly innerHigh: number
}

/** Both bands always include the integers on either side of the mean. */
export function countBand(total: number, nodes: number, tolerance: number): Band {
  const mean = nodes === 0 ? 0 : total / nodes
  const around = (share: number): readonly [number, number] => [
    Math.min(Math.floor(mean), mean * (1 - share)),
    Math.max(Math.ceil(mean), mean * (1 + share)),
  ]
  const [low, high] = around(tolerance)
  const [innerLow, innerHigh] = around(tolerance / 2)
  return { mean: Math.max(mean, Number.MIN_VALUE), low, high, innerLow, innerHigh }
}

export function isOutside(band: Band, value: number): boolean {
  return value < band.low || value > band.high
}

export function isOutsideInner(band: Band, value: number): boolean {
  return value < band.innerLow || value > band.innerHigh
}

export function costOf(band: Band, value: number): number {
  const excess = Math.max(0, value - band.innerHigh, band.innerLow - value) / band.mean
  return excess * excess
}

export interface LoadBand extends Band {
  /** Ranges that exceed an even share on their own. */
  readonly hotRanges: ReadonlySet<ProjectedRange>
  /** The load per node, leaving out hot ranges and their leaders. */
  readonly share: number
}

export function loadBand(
  ranges: readonly ProjectedRange[],
  nodes: number,
  tolerance: number,
  loadMinPerSec: number,
): LoadBand {
  const hotRanges = new Set<ProjectedRange>()
  let rest = 0
  for (const { load, followerLoad, members } of ranges) rest += load + (members.length - 1) * followerLoad
  let others = nodes
  // Setting a hot range aside only lowers the share, so it stays hot in later passes.
  for (let isStable = nodes === 0; !isStable; ) {
    const share = rest / others
    const found = ranges.filter((range) => range.load > share && range.load >= loadMinPerSec && !hotRanges.has(range))
    for (const range of found) {
      hotRanges.add(range)
      rest -= range.load
    }
    others = Math.max(1, others - found.length)
    isStable = found.length === 0
  }
  const mean = nodes === 0 ? 0 : Math.max(0, rest) / others
  const outer = Math.max(mean * tolerance, loadMinPerSec)
  return {
    mean: Math.max(mean, loadMinPerSec, Number.MIN_VALUE),
    share: mean,
    low: mean - outer,
    high: mean + outer,
    innerLow: mean - outer / 2,
    innerHigh: mean + outer / 2,
    hotRanges,
  }
}

/** A node's load, counting its largest range as at most one even share. */
export function movableLoad({ share }: LoadBand, load: number, largest: number): number {
  return load - Math.max(0, largest - share)
}

/** Gains must exceed twice the losses, so that noise cannot make the reverse move worthwhile. */
export function isWorthwhile(...gains: readonly number[]): boolean {
  let total = 0
  for (const gain of gains) total += gain < 0 ? gain * 2 : gain
  return total > GAIN_MIN
}

/** Smaller gains may be rounding errors. */
const GAIN_MIN = 1e-9

/** The cost saved by moving one item between nodes with these counts. */
export function gainOfMove(band: Band, from: number, to: number): number {
  return costOf(band, from) + costOf(band, to) - costOf(band, from - 1) - costOf(band, to + 1)
}

/** Leaves out tight disks, which cannot take their share. */
export function replicaBand({ receivers, disks, picture }: Projection): Band {
  const roomy = receivers.filter((node) => !disks.isTight(node))
  let total = 0
  for (const { replicas } of roomy) total += replicas
  return countBand(total, roomy.length, picture.settings.balanceTolerance)
}
