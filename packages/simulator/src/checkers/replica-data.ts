import { Buffer } from 'node:buffer'
import type { StateEngine } from '@cordillera/storage'

/** The data rows of all replicas in the state database. */
const DATA_SPAN = { start: 'd', end: 'e', reverse: false } as const
const PAGE = 1_000

/** Reads every key of a store, including system keys. The values include their versions. */
export async function readData(engine: StateEngine): Promise<Map<string, string>> {
  const data = new Map<string, string>()
  const snapshot = engine.snapshot()
  const iterator = snapshot.iterate(DATA_SPAN)
  for (let page = await iterator.next(PAGE); page.length > 0; page = await iterator.next(PAGE)) {
    for (const [key, value] of page) data.set(key.slice(1), Buffer.from(value).toString('latin1'))
  }
  await iterator.close()
  await snapshot.close()
  return data
}
