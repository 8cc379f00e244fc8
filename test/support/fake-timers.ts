import assert from 'node:assert/strict'
import { mock } from 'node:test'
import FakeTimers from '@sinonjs/fake-timers'

/** Uses a database while timers are fake. Sinon, Jest and Vitest all use `@sinonjs/fake-timers`. */
const [location, fake] = process.argv.slice(2)
const { setTimeout } = globalThis
let clock: ReturnType<typeof FakeTimers.install> | undefined
if (fake === 'sinon before the import') clock = FakeTimers.install()
const { open } = await import('cordillera')
if (fake === 'sinon') clock = FakeTimers.install()
if (fake === 'node:test') mock.timers.enable()

const db = open(location!)
await db.open()
await db.put('a', '1', { ttl: 3_600_000 })
await db.batch([{ type: 'put', key: 'b', value: '2', ttl: 1 }])
await db.transaction((tx) => tx.put('c', '3'))

// Expiry follows real time only.
const timers = clock ?? mock.timers
timers.tick(100 * 365 * 86_400_000)
while (await db.has('b')) await new Promise((resolve) => setTimeout(resolve, 5))
await db.close()
await db.open()
assert.deepEqual(await db.keys().all(), ['a', 'c'])
await db.close()
console.log('done')
