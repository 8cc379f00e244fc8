import type { Key } from '@cordillera/base'
import type { Span } from '@cordillera/ranges'
import type { DirectedSpan, EngineIterator, EngineRow, EngineSnapshot, StateEngine } from './state-engine.js'

/**
 * Iterates over a snapshot of the span, in non-empty chunks of at most `count` rows. Damage may
 * show only when the loop ends or is left, so write nothing that depends on the rows before then.
 */
export async function* chunksOf(engine: StateEngine, span: Span, count = 1000): AsyncGenerator<readonly EngineRow[]> {
  const snapshot = engine.snapshot()
  const iterator = snapshot.iterate({ start: span.start, end: span.end, reverse: false, isBulk: true })
  try {
    for (let rows = await iterator.next(count); rows.length > 0; rows = await iterator.next(count)) yield rows
  } finally {
    await closeAll(iterator, snapshot)
  }
}

/** Closes each in turn, and then throws the first error. See `EngineIterator.close`. */
export async function closeAll(...opened: readonly (EngineIterator | EngineSnapshot | undefined)[]): Promise<void> {
  const errors: unknown[] = []
  for (const one of opened) {
    try {
      if (one !== undefined) await one.close()
    } catch (error) {
      errors.push(error)
    }
  }
  if (errors.length > 0) throw errors[0]
}

/** The span's first `count` rows as of the call. Returns fewer only at the end of the span. */
export async function firstRows(engine: StateEngine, span: Span, count: number): Promise<EngineRow[]> {
  const snapshot = engine.snapshot()
  try {
    return await firstRowsIn(snapshot, span, count)
  } finally {
    await snapshot.close()
  }
}

export async function firstRowsIn(snapshot: EngineSnapshot, span: Span, count: number): Promise<EngineRow[]> {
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
  }
}

/** The span's first key, or its last one if `reverse` is set. */
export async function edgeKey(engine: StateEngine, span: DirectedSpan): Promise<Key | undefined> {
  const snapshot = engine.snapshot()
  const iterator = snapshot.iterate(span)
  try {
    return (await iterator.next(1))[0]?.[0]
  } finally {
    await closeAll(iterator, snapshot)
  }
}
