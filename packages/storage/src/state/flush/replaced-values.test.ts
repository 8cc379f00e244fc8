import { sleep } from '@cordillera/base'
import { expect, it } from 'vitest'
import { dataKey } from '../engine/engine-keys.js'
import { Fixture, text } from '../testing/state-store-fixture.js'

const SHORTAGE = new Error('IO error: 000005.ldb: Too many open files')

/** The key `b` has the flushed value "old" at version 1, and the unflushed "new" at version 2. */
async function overwritten(): Promise<Fixture> {
  const fixture = await Fixture.start()
  fixture.apply(1, { b: 'old' })
  // Otherwise the flush would find the value in memory.
  await fixture.reopen()
  fixture.apply(1, { b: 'new' })
  return fixture
}

it.for([false, true])('a flush waits for descriptors to keep a replaced value (slow engine: %s)', async (isSlow) => {
  const fixture = await overwritten()
  const { clock, engine, store } = fixture
  engine.isSlow = isSlow
  engine.failReads((key) => (key === dataKey('b') ? SHORTAGE : undefined))
  const flushing = store.flush()
  await clock.run(sleep(clock, 1_000))
  engine.failReads(undefined)
  await clock.run(flushing)
  await fixture.reopen()
  expect(text((await clock.run(Promise.resolve(fixture.store.getAt('b', 1))))?.value)).toBe('old')
})

it('a store that closes without descriptors leaves its last writes to the log', async () => {
  const fixture = await overwritten()
  fixture.engine.failReads((key) => (key === dataKey('b') ? SHORTAGE : undefined))
  await fixture.reopen()
  fixture.engine.failReads(undefined)
  expect([fixture.replica(1).appliedIndex, fixture.get('b')]).toEqual([1, 'old'])
})
