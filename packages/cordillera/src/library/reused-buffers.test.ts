import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { open } from '../index.js'

it('lets the caller reuse its buffer as soon as put returns, even if the write is queued', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'cordillera-'))
  const db = open<string, Buffer>(directory, { valueEncoding: 'buffer' })
  onTestFinished(async () => {
    await db.close()
    await rm(directory, { recursive: true })
  })
  await db.open()
  const keys = Array.from({ length: 6_000 }, (_, i) => String(1_000 + i))
  const value = Buffer.alloc(4)
  await Promise.all(keys.map((key) => db.put(key, value.fill(key))))
  expect((await db.values().all()).map(String)).toEqual(keys)
})
