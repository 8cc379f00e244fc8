import { expect } from 'vitest'
import { get } from './http-client.ts'

const READERS = 32

type Entry = readonly [key: string, value: string]

/** Reads many keys back, several at a time. The nodes at `urls` take turns. */
export async function expectValues(urls: readonly string[], entries: Iterable<Entry>): Promise<void> {
  const all = [...entries]
  const readers = Array.from({ length: READERS }, async (_, reader) => {
    for (let i = reader; i < all.length; i += READERS) {
      const [key, value] = all[i]!
      expect(await get(urls[i % urls.length]!, key), key).toBe(value)
    }
  })
  await Promise.all(readers)
}
