import { existsSync } from 'node:fs'
import { expect, onTestFinished, test } from 'vitest'
import { ClassicLevel, importLevel, open, restore } from '../index.js'

test.each([
  ['file:///srv/data', 'fileURLToPath()'],
  ['file:data', 'fileURLToPath()'],
  ['~/data', 'home directory'],
  ['~', 'home directory'],
])('every call refuses the location %s, and says what to do', async (location, remedy) => {
  const db = open(':memory:')
  onTestFinished(() => db.close())
  const calls = [
    async () => open(location, { createIfMissing: false }),
    async () => new ClassicLevel(location, { createIfMissing: false }),
    () => ClassicLevel.destroy(location),
    () => ClassicLevel.repair(location),
    () => db.backup(location),
    () => restore(location, db),
    () => restore('backups', location),
    () => importLevel(location, db),
    () => importLevel('old', location),
  ]
  for (const call of calls) {
    await expect(call()).rejects.toMatchObject({ code: 'BAD_REQUEST', message: expect.stringContaining(remedy) })
  }
  expect(existsSync(location)).toBe(false)
})

test('a URL object gets the same advice', () => {
  expect(() => open(new URL('file:///srv/data') as never)).toThrow('fileURLToPath()')
})
