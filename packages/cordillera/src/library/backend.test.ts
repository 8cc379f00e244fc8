import { CordilleraError } from '@cordillera/base'
import { createDatabase, writeKey } from '@cordillera/database'
import type { CordilleraNode } from '@cordillera/node'
import { WATCH_HISTORY } from '@cordillera/ranges'
import { expect, it, onTestFinished, vi } from 'vitest'
import { scratchPath } from '../testing/scratch-path.js'
import { startClient } from './connect.js'
import { splitMemberOptions, startMemberNode } from './member-node.js'
import { RouterBackedStore } from './router-backed-store.js'
import { startStandaloneNode } from './standalone-node.js'

const options = { init: true, initialRanges: 1, peer: '127.0.0.1:0', http: '127.0.0.1:0' }

it.each([
  ['standalone', (path: string) => startStandaloneNode(path)],
  ['member', (path: string) => startMemberNode(splitMemberOptions(path, options).config)],
])('an error in a timer stops a %s node, and the application can reopen it', async (_, start) => {
  const path = scratchPath()
  const backend = await start(path)
  const store = new RouterBackedStore(backend, backend.stop)
  await writeKey(store, 'a\x00k', Uint8Array.of(1))
  const cause = new Error('a bug')
  backend.clock.after(0, () => {
    throw cause
  })
  await expect.poll(backend.failure).toBe(cause)
  await expect(writeKey(store, 'a\x00k', Uint8Array.of(2))).rejects.toMatchObject({ code: 'CLOSED', cause })
  await store.close()
  await (await start(path)).stop()
})

it('a presplit fails at once if its store stops', async () => {
  const backend = await startStandaloneNode(scratchPath())
  const store = new RouterBackedStore(backend, backend.stop)
  onTestFinished(() => store.close())
  const cause = new Error('a bug')
  const node = backend.node as CordilleraNode
  const split = vi.spyOn(node.operations.splitter, 'split').mockImplementation(async () => {
    node.fail(cause)
    throw new CordilleraError('UNAVAILABLE')
  })
  await expect(store.spans.presplit(['a\x00m'])).rejects.toMatchObject({ code: 'CLOSED', cause })
  expect(split).toHaveBeenCalledOnce()
})

it('a standalone database keeps changes for as long as the running release says', async () => {
  const path = scratchPath()
  const { watchHistoryMs } = WATCH_HISTORY
  onTestFinished(() => void Object.assign(WATCH_HISTORY, { watchHistoryMs }))
  const backend = await startStandaloneNode(path)
  const openStore = async () => new RouterBackedStore(backend, backend.stop)
  const db = createDatabase<string, string>({ keyspace: 'default', openStore, clock: backend.clock })
  const watch = db.watch()
  await watch.started
  await db.put('k', 'v')
  await db.close()

  WATCH_HISTORY.watchHistoryMs = 2 * watchHistoryMs
  const next = await startStandaloneNode(path)
  onTestFinished(next.stop)
  expect(next.node).toHaveProperty('watchHistoryMs', 2 * watchHistoryMs)
})

it('a member does not count the unread page of a closed iterator as a failed request', async () => {
  const path = scratchPath()
  const backend = await startMemberNode(splitMemberOptions(path, options).config)
  const openStore = async () => new RouterBackedStore(backend, backend.stop)
  await using db = createDatabase<string, string>({ keyspace: 'default', openStore, clock: backend.clock })
  await db.batch(Array.from({ length: 200 }, (_, i) => ({ type: 'put', key: `k${i}`, value: 'v' })))
  const iterator = db.keys()
  // With its second page, an iterator begins to read ahead.
  for (let i = 0; i < 20; i++) await iterator.next()
  await iterator.close()
  await db.get('k0')
  expect(backend.requests!.totals().errors).toBe(0)
})

it('a transaction spends none of its time for retries while it waits for the limiter', async () => {
  const path = scratchPath()
  const backend = await startStandaloneNode(path)
  const store = new RouterBackedStore(backend, backend.stop)
  const burstBytes = 2 ** 40
  backend.limiter.enter(burstBytes, () => {})
  try {
    const pause = store.transactions.backOff(0, backend.clock.now())
    expect(backend.limiter.hasQueue).toBe(false)
    expect(await pause).toBe(true)
  } finally {
    backend.limiter.leave(burstBytes)
    await store.close()
  }
})

it('an error in a timer stops a client, but not the application', async () => {
  const { clock, failure, stop } = await startClient(['127.0.0.1:1'])
  onTestFinished(stop)
  const cause = new Error('a bug')
  clock.after(0, () => {
    throw cause
  })
  await expect.poll(failure).toBe(cause)
})
