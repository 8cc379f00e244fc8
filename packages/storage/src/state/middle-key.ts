import { type Clock, type Key, paced } from '@cordillera/base'
import type { Span } from '@cordillera/ranges'
import { dataSpan, keyOfData } from './engine/engine-keys.js'
import type { StateEngine } from './engine/state-engine.js'

const ROWS_MAX = 512
/** With this many samples, the result is off by at most 1/256 of the span. */
const SAMPLES_MAX = 512

interface Sample {
  readonly key: Key
  /** The size of all rows before the key. */
  readonly bytes: number
}

/** Finds the key that best halves the span's bytes, in one paced scan. Never the first key. */
export async function findMiddleKey(engine: StateEngine, clock: Clock, span: Span): Promise<Key | undefined> {
  const snapshot = engine.snapshot()
  const iterator = snapshot.iterate({ ...dataSpan(span), reverse: false })
  let samples: Sample[] = []
  let step = 1
  let bytes = 0
  try {
    for (;;) {
      const rows = await paced(clock, () => iterator.next(ROWS_MAX))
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
    await iterator.close()
    await snapshot.close()
  }
  const distance = (sample: Sample): number => Math.abs(sample.bytes - bytes / 2)
  return samples.sort((a, b) => distance(a) - distance(b))[0]?.key
}
