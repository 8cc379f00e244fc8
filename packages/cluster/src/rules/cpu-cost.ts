import type { RangePicture } from './cluster-picture.js'

/**
 * The CPU time of one operation in large batches, in microseconds. Placement uses only the ratios,
 * so the speed of the machine does not matter. See decision 0008.
 */
const CPU_MICROS = {
  read: 4,
  leaderWrite: 12,
  followerWrite: 9,
  /** Only with five voters. A smaller system range rarely needs a round to confirm its leader. */
  oracleWrite: 2,
} as const

type Rates = Pick<RangePicture, 'readsPerSec' | 'writesPerSec'>

/** A *load* is CPU time per second, in units of one read. */
export function leaderLoad({ readsPerSec, writesPerSec }: Rates): number {
  return readsPerSec + (writesPerSec * CPU_MICROS.leaderWrite) / CPU_MICROS.read
}

export function followerLoad({ writesPerSec }: Rates): number {
  return (writesPerSec * CPU_MICROS.followerWrite) / CPU_MICROS.read
}

/** The load of issuing timestamps for the writes of all these ranges. */
export function oracleLoad(ranges: readonly Rates[], systemVoters: number): number {
  if (systemVoters <= 3) return 0
  let writes = 0
  for (const { writesPerSec } of ranges) writes += writesPerSec
  return (writes * CPU_MICROS.oracleWrite) / CPU_MICROS.read
}
