import { type BackgroundTimeBudget, type Key, keyAfter } from '@cordillera/base'
import { chooseBound, SPLIT_TOLERANCE, type Span, splitBound } from '@cordillera/ranges'
import { dataSpan, keyOfData } from './engine/engine-keys.js'
import { closeAll, edgeKey } from './engine/read-rows.js'
import { type StateEngine, uncompressedBytes } from './engine/state-engine.js'

/** The rows of one background step, which must take no more than a few milliseconds. */
const ROWS_MAX = 512
/** With this many samples, about 1/256 of the span lies between two of them. */
const SAMPLES_MAX = 512

/**
 * Only a safeguard. Each probe halves the keys in question, but estimates may never come close
 * enough.
 */
const PROBES_MAX = 64

/**
 * Finds a bound near the middle by bisection, from the engine's size estimates and one row per step.
 * The time does not depend on the span's size. Short probes come first, so the bound is short too.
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
    if (excess > SPLIT_TOLERANCE) {
      const before = await edgeKey(engine, { start, end: probe, reverse: true })
      if (before === undefined || before <= first) break
      high = before
    } else {
      low = (await edgeKey(engine, { start: probe, end, reverse: false })) ?? high
      if (excess >= -SPLIT_TOLERANCE) break
    }
  }
  const middle = low > first ? low : await edgeKey(engine, { start: keyAfter(first), end, reverse: false })
  if (middle === undefined) return undefined
  const before = (await edgeKey(engine, { start, end: middle, reverse: true })) ?? first
  return splitBound(keyOfData(before), keyOfData(middle))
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
  readonly rowBytes: number
}

/** Finds a bound that about halves the span's bytes, in one paced scan. It is above the first key. */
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
        const rowBytes = key.length + value.length
        if (last === undefined || bytes - last.bytes >= step) {
          samples.push({ key: keyOfData(key), bytes, rowBytes })
          if (samples.length >= SAMPLES_MAX) {
            step = (2 * bytes) / SAMPLES_MAX
            samples = samples.filter((_, i) => i % 2 === 0)
          }
        }
        bytes += rowBytes
      }
    }
  } finally {
    await closeAll(iterator, snapshot)
  }
  const candidates = samples.slice(1).map((high, i) => {
    const low = samples[i]!
    // The rows between the two samples may fall on either side of the bound.
    const offBy = Math.max(high.bytes / bytes - 1 / 2, 1 / 2 - (low.bytes + low.rowBytes) / bytes)
    return { key: splitBound(low.key, high.key), offBy }
  })
  return chooseBound(candidates)
}
