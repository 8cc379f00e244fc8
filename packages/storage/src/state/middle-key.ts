import { type BackgroundTimeBudget, type Key, keyAfter } from '@cordillera/base'
import type { Span } from '@cordillera/ranges'
import { dataSpan, keyOfData } from './engine/engine-keys.js'
import { closeAll, edgeKey } from './engine/read-rows.js'
import { type StateEngine, uncompressedBytes } from './engine/state-engine.js'

/** The rows of one background step, which must take no more than a few milliseconds. */
const ROWS_MAX = 512
/** With this many samples, the result is off by at most 1/256 of the span. */
const SAMPLES_MAX = 512

/**
 * An estimate may miss the middle by this fraction of the span. A split needs no more precision,
 * and each halving costs another probe.
 */
const TOLERANCE = 1 / 32
/**
 * Only a safeguard. Each probe halves the keys in question, but estimates may never come close
 * enough.
 */
const PROBES_MAX = 64

/**
 * Finds a key near the middle by bisection, from the engine's size estimates and one row per step.
 * The time does not depend on the span's size. Never returns the first key.
 */
export async function estimateMiddleKey(engine: StateEngine, span: Span): Promise<Key | undefined> {
  const { start, end } = dataSpan(span)
  const [total, first, last] = await Promise.all([
    uncompressedBytes(engine, { start, end }),
    edgeKey(engine, { start, end, reverse: false }),
    edgeKey(engine, { start, end, reverse: true }),
  ])
  if (first === undefined || last === undefined || first >= last) return undefined
  // Both bounds are stored keys, so a long common prefix takes no steps.
  let low = first
  let high = last
  for (let probes = 0; probes < PROBES_MAX && low < high; probes++) {
    const probe = keyBetween(low, high)
    const excess = (await uncompressedBytes(engine, { start, end: probe })) / total - 1 / 2
    if (excess > TOLERANCE) {
      const before = await edgeKey(engine, { start, end: probe, reverse: true })
      if (before === undefined || before <= first) break
      high = before
    } else {
      low = (await edgeKey(engine, { start: probe, end, reverse: false })) ?? high
      if (excess >= -TOLERANCE) break
    }
  }
  const middle = low > first ? low : await edgeKey(engine, { start: keyAfter(first), end, reverse: false })
  return middle === undefined ? undefined : keyOfData(middle)
}

/** Returns a key in `(low, high]`, halfway between the first bytes in which they differ. */
function keyBetween(low: Key, high: Key): Key {
  let at = 0
  while (low[at] === high[at]) at++
  const lowByte = at < low.length ? low.charCodeAt(at) : -1
  return high.slice(0, at) + String.fromCharCode((lowByte + high.charCodeAt(at) + 1) >> 1)
}

interface Sample {
  readonly key: Key
  /** The size of all rows before the key. */
  readonly bytes: number
}

/** Finds the key that best halves the span's bytes, in one paced scan. Never the first key. */
export async function scanForMiddleKey(
  engine: StateEngine,
  budget: BackgroundTimeBudget,
  span: Span,
): Promise<Key | undefined> {
  const snapshot = engine.snapshot()
  const iterator = snapshot.iterate({ ...dataSpan(span), reverse: false })
  let samples: Sample[] = []
  let step = 1
  let bytes = 0
  try {
    for (;;) {
      const rows = await budget.run('sweep', () => iterator.next(ROWS_MAX))
      if (rows.length === 0) break
      for (const [key, value] of rows) {
        const last = samples[samples.length - 1]
        if (bytes > 0 && (last === undefined || bytes - last.bytes >= step)) {
          samples.push({ key: keyOfData(key), bytes })
          if (samples.length >= SAMPLES_MAX) {
            step = (2 * bytes) / SAMPLES_MAX
            samples = samples.filter((_, i) => i % 2 === 0)
          }
        }
        bytes += key.length + value.length
      }
    }
  } finally {
    await closeAll(iterator, snapshot)
  }
  const distance = (sample: Sample): number => Math.abs(sample.bytes - bytes / 2)
  return samples.sort((a, b) => distance(a) - distance(b))[0]?.key
}
