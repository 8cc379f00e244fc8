import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { itemOf, KEYS_PER_SCAN, LOCKS_KEYSPACE, listFolder, type TreeItem, tryReadLock } from './key-tree.js'

async function listAll(keys: readonly string[], prefix: string, limit: number) {
  const sorted = [...new Set(keys)].sort()
  const items: TreeItem[] = []
  let scans = 0
  for (let start: string | undefined = prefix; start !== undefined;) {
    const listing = await listFolder({ keyspace: 'default', prefix, start }, async (from, end) => {
      scans++
      const found = sorted.filter((key) => key >= from && (end === undefined || key < end))
      return { keys: found.slice(0, limit), hasMore: found.length > limit }
    })
    items.push(...listing.items)
    start = listing.next
  }
  return { items, scans }
}

it('makes folders of sublevels, slashes, colons and the parts of a lock', () => {
  const folders = ['!a/b!!c!d', 'a/b:c', 'a:b/c', 'plain'].map((key) => itemOf('default', '', key))
  expect(folders.map(({ key, isFolder }) => isFolder && key)).toEqual(['!a/b!', 'a/', 'a:', false])
  expect(itemOf(LOCKS_KEYSPACE, 'default\x00', 'default\x00jobs/a\x00id').key).toBe('default\x00jobs/a\x00')
})

it('reaches every key exactly once, whatever the size of a scan', () => {
  const key = fc.string({ unit: fc.constantFrom('a', '/', ':', '!', '\xff', '\x00'), minLength: 1, maxLength: 5 })
  return fc.assert(
    fc.property(
      fc.uniqueArray(key, { maxLength: 40, size: 'max' }),
      fc.integer({ min: 1, max: 5 }),
      async (keys, limit) => {
        const reached: string[] = []
        async function visit(prefix: string): Promise<void> {
          for (const item of (await listAll(keys, prefix, limit)).items) {
            if (item.isFolder) await visit(item.key)
            else reached.push(item.key)
          }
        }
        await visit('')
        expect(reached).toEqual([...keys].sort())
      },
    ),
  )
})

it('skips a large folder with one scan', async () => {
  const keys = [...Array.from({ length: 5_000 }, (_, i) => `logs/${i}`), 'z']
  const items = [
    { key: 'logs/', isFolder: true },
    { key: 'z', isFolder: false },
  ]
  expect(await listAll(keys, '', KEYS_PER_SCAN)).toEqual({ items, scans: 2 })
})

it('reads the entry of a lock', () => {
  const lock = tryReadLock('default\x00jobs/a\x00web-1', '{"ttlMs":15000,"ticket":0,"broken":false}\nhost', '17')
  expect(lock).toEqual({
    keyspace: 'default',
    name: 'jobs/a',
    id: 'web-1',
    token: '17',
    ttlMs: 15_000,
    isBroken: false,
    value: 'host',
  })
  expect(tryReadLock('default\x00jobs/a\x00web-1', 'something else', '17')).toBeUndefined()
})
