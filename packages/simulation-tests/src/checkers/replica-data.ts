import { Buffer } from 'node:buffer'
import { chunksOf, type StateEngine } from '@cordillera/storage'

/** The data rows of all replicas in the state database. */
const DATA_SPAN = { start: 'd', end: 'e' }

/** Reads every key of a store, including system keys. The values include their versions. */
export async function readData(engine: StateEngine): Promise<Map<string, string>> {
  const data = new Map<string, string>()
  for await (const page of chunksOf(engine, DATA_SPAN)) {
    for (const [key, value] of page) data.set(key.slice(1), Buffer.from(value).toString('latin1'))
  }
  return data
}
