/**
 * The resources that requests use up. A node is as full as its fullest one; see decision 0014.
 * `disk` means its bandwidth. Disk space is the subject of `balance-targets.ts`.
 */
export const RESOURCES = ['cpu', 'link', 'disk'] as const
export type Resource = (typeof RESOURCES)[number]

/** For each resource, the fraction of the last seconds in which it worked (CPU) or had a queue. */
export type Utilization = Readonly<Record<Resource, number>>
export const IDLE: Utilization = { cpu: 0, link: 0, disk: 0 }

/**
 * The utilization at which each resource is full. Above it, a CPU's queues are already long. A link
 * or a disk is measured by its queue, which drains between batches even when it sets the pace.
 */
export const FULL_UTILIZATION: Utilization = { cpu: 0.8, link: 0.5, disk: 0.5 }

/** The requests that the leader of a range serves. */
export interface RequestRates {
  readonly readsPerSec: number
  readonly writesPerSec: number
  /** The values that reads return. */
  readonly readBytesPerSec: number
  /** The log entries that writes make, counted once. */
  readonly writeBytesPerSec: number
  /** The number of those entries. Each is a batch of the writes that were waiting together. */
  readonly entriesPerSec: number
}

export const NO_RATES: RequestRates = {
  readsPerSec: 0,
  writesPerSec: 0,
  readBytesPerSec: 0,
  writeBytesPerSec: 0,
  entriesPerSec: 0,
}

/** Builds each rate from the same rate of `a` and `b`. */
export function combineRates(
  a: RequestRates,
  b: RequestRates,
  combine: (a: number, b: number) => number,
): RequestRates {
  return {
    readsPerSec: combine(a.readsPerSec, b.readsPerSec),
    writesPerSec: combine(a.writesPerSec, b.writesPerSec),
    readBytesPerSec: combine(a.readBytesPerSec, b.readBytesPerSec),
    writeBytesPerSec: combine(a.writeBytesPerSec, b.writeBytesPerSec),
    entriesPerSec: combine(a.entriesPerSec, b.entriesPerSec),
  }
}

export function scaleRates(rates: RequestRates, factor: number): RequestRates {
  return combineRates(rates, rates, (rate) => rate * factor)
}

export function addRates(a: RequestRates, b: RequestRates): RequestRates {
  return combineRates(a, b, (one, other) => one + other)
}

/**
 * Thresholds in requests per second hold for bytes too, at this many bytes a request. So the
 * default of 250 for splits is 64 kB/s, a sixteenth of a link of 8 Mbit/s.
 */
export const BYTES_PER_REQUEST = 256

/** Requests per second, in which a large request counts as several. */
export function activityOf({ readsPerSec, writesPerSec, readBytesPerSec, writeBytesPerSec }: RequestRates): number {
  return Math.max(readsPerSec + writesPerSec, (readBytesPerSec + writeBytesPerSec) / BYTES_PER_REQUEST)
}

/** The work that replicas cause their node each second. The unit is one small request. */
export interface Usage {
  readonly cpu: number
  /** The bytes that enter the node and go to its disk. */
  readonly written: number
  /** The bytes that leave the node, for followers and for clients. */
  readonly sent: number
}

export const NO_USAGE: Usage = { cpu: 0, written: 0, sent: 0 }

/** Returns `a + factor × b`. */
export function addUsage(a: Usage, b: Usage, factor = 1): Usage {
  if (b === NO_USAGE) return a
  return { cpu: a.cpu + factor * b.cpu, written: a.written + factor * b.written, sent: a.sent + factor * b.sent }
}

/** Builds each part from the same part of `a` and `b`. */
export function combineUsage(a: Usage, b: Usage, combine: (a: number, b: number) => number): Usage {
  return { cpu: combine(a.cpu, b.cpu), written: combine(a.written, b.written), sent: combine(a.sent, b.sent) }
}

/** The *load* of a node or a range is its largest usage, once {@link UsageWeights} are applied. */
export function loadOf({ cpu, written, sent }: Usage): number {
  return Math.max(cpu, written, sent)
}

/**
 * The CPU time of one operation in large batches, in microseconds. Placement uses only the ratios,
 * so the speed of the machine does not matter. Measured utilization would mislead: a node with time
 * to spare makes smaller batches, and so looks almost as busy as a full one.
 */
const CPU_MICROS = {
  read: 4,
  leaderWrite: 12,
  followerWrite: 9,
  /** Only with five voters. A smaller system range rarely needs a round to confirm its leader. */
  oracleWrite: 2,
  /** For each KiB that a node writes or sends. */
  kibibyte: 2,
} as const

function usageOf(requestMicros: number, writtenBytes: number, sentBytes: number): Usage {
  if (requestMicros + writtenBytes + sentBytes === 0) return NO_USAGE
  const micros = requestMicros + (CPU_MICROS.kibibyte * (writtenBytes + sentBytes)) / 1024
  return {
    cpu: micros / CPU_MICROS.read,
    written: writtenBytes / BYTES_PER_REQUEST,
    sent: sentBytes / BYTES_PER_REQUEST,
  }
}

export function leaderUsage(rates: RequestRates, followers: number): Usage {
  const { readsPerSec, writesPerSec, readBytesPerSec, writeBytesPerSec } = rates
  const micros = readsPerSec * CPU_MICROS.read + writesPerSec * CPU_MICROS.leaderWrite
  return usageOf(micros, writeBytesPerSec, readBytesPerSec + followers * writeBytesPerSec)
}

/** True if the writes cost their leader more CPU time than the reads. */
export function isMostlyWrites({ readsPerSec, writesPerSec }: RequestRates): boolean {
  return writesPerSec * CPU_MICROS.leaderWrite > readsPerSec * CPU_MICROS.read
}

export function followerUsage({ writesPerSec, writeBytesPerSec }: RequestRates): Usage {
  return usageOf(writesPerSec * CPU_MICROS.followerWrite, writeBytesPerSec, 0)
}

/** The usage of issuing timestamps for the writes of all these ranges. */
export function oracleUsage(ranges: readonly RequestRates[], systemVoters: number): Usage {
  if (systemVoters <= 3) return NO_USAGE
  let writes = 0
  for (const { writesPerSec } of ranges) writes += writesPerSec
  return usageOf(writes * CPU_MICROS.oracleWrite, 0, 0)
}

/** Factors that make the parts of a usage comparable. A part with 0 does not count. */
export type UsageWeights = Usage

/**
 * Only the `bottlenecks` count: the resources that have lately been full on some node. Nobody knows
 * the capacity of a link or a disk, but it cannot be far above the mean usage then. So each
 * bottleneck is weighted to give its mean the same load. A mean below `meanMin` counts as that
 * much, or a trickle would weigh as much as a flood.
 */
export function weightsOf(bottlenecks: readonly Resource[], mean: Usage, meanMin: number): UsageWeights {
  const means = { cpu: mean.cpu, link: Math.max(mean.written, mean.sent), disk: mean.written }
  const unit = Math.max(meanMin, ...bottlenecks.map((resource) => means[resource]))
  const weightOf = (resource: Resource): number =>
    bottlenecks.includes(resource) ? unit / Math.max(meanMin, means[resource]) : 0
  return { cpu: weightOf('cpu'), written: Math.max(weightOf('link'), weightOf('disk')), sent: weightOf('link') }
}

export function weigh(usage: Usage, weights: UsageWeights): Usage {
  if (usage === NO_USAGE) return usage
  return { cpu: usage.cpu * weights.cpu, written: usage.written * weights.written, sent: usage.sent * weights.sent }
}
