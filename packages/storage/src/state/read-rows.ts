import type { Span } from '@cordillera/ranges'
import type { EngineRow } from './snapshot-codec.js'
import type { StateEngine } from './state-engine.js'

/** The span's first `count` rows as of the call. Returns fewer only if the span has no more. */
export async function firstRows(
  engine: Pick<StateEngine, 'snapshot'>,
  span: Span,
  count: number,
): Promise<EngineRow[]> {
  const snapshot = engine.snapshot()
  const iterator = snapshot.iterate({ start: span.start, end: span.end, reverse: false })
  const rows: EngineRow[] = []
  try {
    while (rows.length < count) {
      const chunk = await iterator.next(count - rows.length)
      if (chunk.length === 0) break
      rows.push(...chunk)
    }
    return rows
  } finally {
    await iterator.close()
    await snapshot.close()
  }
}
