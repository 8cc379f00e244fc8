/** Whether the driver hears a node, and since when. */
export interface NodeLiveness {
  readonly kind: 'up' | 'down'
  readonly sinceMs: number
  /** Set from the first time that the node goes down. */
  readonly hasFailed?: boolean
  /** It must stay up this long before it may lead again, if that exceeds `leaderGraceMs`. */
  readonly probationMs?: number
  /** Why nothing waits for a node that is down: a recovery gave it up, or it has no voters. */
  readonly writtenOff?: 'lost' | 'empty'
}

/** True for a node that is down, and that the rules no longer wait for. */
export function isDead({ kind, sinceMs, writtenOff }: NodeLiveness, nowMs: number, deadAfterMs: number): boolean {
  return kind === 'down' && (writtenOff !== undefined || nowMs - sinceMs >= deadAfterMs)
}

/**
 * A node that stays up this long after an outage is trusted again. A node in a crash loop fails
 * sooner.
 */
const PROBATION_MS_MAX = 120_000

/**
 * A node that fails again soon after an outage must stay up twice as long as it did, before it
 * leads. Otherwise each of its returns would end in elections. One restart costs no probation.
 */
export function nextLiveness(known: NodeLiveness, kind: NodeLiveness['kind'], nowMs: number): NodeLiveness {
  if (known.kind === kind) return known
  if (kind === 'up') return { ...known, kind, sinceMs: nowMs }
  const upMs = nowMs - known.sinceMs
  const isRelapse = known.hasFailed === true && upMs < PROBATION_MS_MAX
  return { kind, sinceMs: nowMs, hasFailed: true, probationMs: isRelapse ? Math.min(2 * upMs, PROBATION_MS_MAX) : 0 }
}

/** True if the node has been up long enough to be given leaderships. */
export function isTrusted({ kind, sinceMs, probationMs = 0 }: NodeLiveness, nowMs: number, graceMs: number): boolean {
  return kind === 'up' && nowMs - sinceMs >= Math.max(graceMs, probationMs)
}

/** True if the node is down, or has returned from an outage after this time. */
export function wasDownSince({ kind, sinceMs, hasFailed }: NodeLiveness, fromMs: number): boolean {
  return kind === 'down' || (hasFailed === true && sinceMs > fromMs)
}
