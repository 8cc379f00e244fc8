import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { writeKey } from '@cordillera/database'
import { expect, it, onTestFinished } from 'vitest'
import { BackendStore } from './backend-store.js'
import { startClient } from './connect.js'
import { splitMemberOptions, startMemberNode } from './member-node.js'
import { startStandaloneNode } from './standalone-node.js'

const options = { init: true, initialRanges: 1, peer: '127.0.0.1:0', http: '127.0.0.1:0' }

it.each([
  ['standalone', (path: string) => startStandaloneNode(path)],
  ['member', (path: string) => startMemberNode(splitMemberOptions(path, options).config)],
])('an error in a timer stops a %s node, and the application can reopen it', async (_, start) => {
  const path = await mkdtemp(join(tmpdir(), 'cordillera-backend-'))
  const backend = await start(path)
  const store = new BackendStore(backend, backend.stop)
  try {
    await writeKey(store, 'a\x00k', Uint8Array.of(1))
    const cause = new Error('a bug')
    backend.clock.after(0, () => {
      throw cause
    })
    await expect.poll(backend.failure).toBe(cause)
    await expect(writeKey(store, 'a\x00k', Uint8Array.of(2))).rejects.toMatchObject({ code: 'CLOSED', cause })
    await store.close()
    await (await start(path)).stop()
  } finally {
    await rm(path, { recursive: true, force: true })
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
