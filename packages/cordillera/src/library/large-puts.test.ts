// A lone large put becomes its log entry without a copy, so each retry must find its bytes intact.
import { randomBytes } from 'node:crypto'
import { setImmediate } from 'node:timers/promises'
import { expect, onTestFinished, test } from 'vitest'
import { open } from '../index.js'
import { scratchPath } from '../testing/scratch-path.js'

const VALUE_BYTES = 20 << 10

async function opened(location: string) {
  const db = open<string, Buffer>(location, { valueEncoding: 'buffer', sync: false })
  onTestFinished(() => db.close())
  await db.open()
  return db
}

async function expectStored(location: string, expected: ReadonlyMap<string, Buffer>): Promise<void> {
  const stored = await (await opened(location)).iterator().all()
  expect(stored.map(([key, value]) => [key, expected.get(key)?.equals(value)])).toEqual(
    [...expected.keys()].sort().map((key) => [key, true]),
  )
}

test('large puts keep their bytes while their range splits', async () => {
  const location = scratchPath()
  const db = await opened(location)
  const expected = new Map<string, Buffer>()
  let isSplit = false
  const splitting = db.presplit(['1', '2', '3', '4']).finally(() => {
    isSplit = true
  })
  for (let i = 0; !isSplit; i++) {
    const [key, value] = [`${i % 5}-${i % 100}`, randomBytes(VALUE_BYTES)]
    expected.set(key, Buffer.from(value))
    const put = db.put(key, value)
    value.fill(0)
    await put
  }
  await splitting
  expect(expected.size).toBeGreaterThan(1)
  await db.close()
  await expectStored(location, expected)
})

test('an aborted large put stores its whole value or nothing', async () => {
  const location = scratchPath()
  const db = await opened(location)
  const expected = new Map<string, Buffer>()
  const codes = new Set<unknown>()
  for (let turns = 0; turns < 4; turns++) {
    const [key, value, controller] = [`${turns}`, randomBytes(VALUE_BYTES), new AbortController()]
    const given = Buffer.from(value)
    const put = db.put(key, value, { signal: controller.signal }).catch((error) => error.code)
    for (let i = 0; i < turns; i++) await setImmediate()
    controller.abort()
    value.fill(0)
    const code = await put
    codes.add(code)
    // A standalone database never loses a write that it has sent, and the next one follows it.
    if (code !== 'LEVEL_ABORTED') expected.set(key, given)
    await db.del('other')
  }
  expect([...codes]).toEqual(expect.arrayContaining(['LEVEL_ABORTED', 'OUTCOME_UNKNOWN']))
  await db.close()
  await expectStored(location, expected)
})
