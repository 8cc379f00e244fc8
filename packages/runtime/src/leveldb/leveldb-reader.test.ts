import { Buffer } from 'node:buffer'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { ClassicLevel } from 'classic-level'
import { expect, it, onTestFinished, vi } from 'vitest'
import { LevelDbReader } from './leveldb-reader.js'

async function openDatabase(): Promise<ClassicLevel<string, Buffer>> {
  const directory = await mkdtemp(join(tmpdir(), 'cordillera-reads-'))
  const db = new ClassicLevel<string, Buffer>(directory, { valueEncoding: 'buffer' })
  onTestFinished(() => db.close().then(() => rm(directory, { recursive: true })))
  return db
}

it('returns several large rows per chunk only to a bulk reader', async () => {
  const db = await openDatabase()
  for (let i = 0; i < 8; i++) await db.put(`${i}`, Buffer.alloc(1 << 20))
  const snapshot = new LevelDbReader(db).snapshot()
  for (const isBulk of [false, true]) {
    const iterator = snapshot.iterate({ start: '', end: null, reverse: false, isBulk })
    expect((await iterator.next(100)).length).toBe(isBulk ? 4 : 1)
    await iterator.close()
  }
  await snapshot.close()
})

it('takes the mutex in the thread pool first, once a read has waited for it', async () => {
  const db = await openDatabase()
  for (const key of ['a', 'b']) await db.put(key, Buffer.alloc(40_000))
  const reads = new LevelDbReader(db, {
    diskReads: () => 0,
    filesChangedAtMs: () => (db.status === 'open' ? Date.now() : 0),
  })
  const stats = reads.stats()
  vi.spyOn(db as typeof db & { _getSync(): void }, '_getSync').mockImplementation(
    () => void Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 20),
  )
  reads.get('a')
  expect(reads.isSlow).toBe(true)

  const locking = [vi.spyOn(db, 'getProperty'), vi.spyOn(db as typeof db & { _iterator(): void }, '_iterator')]
  const snapshot = reads.snapshot()
  const iterator = snapshot.iterate({ start: '', end: null, reverse: false })
  const rows = iterator.next(1)
  expect(reads.stats()).toBe(stats)
  for (const call of locking) expect(call).not.toHaveBeenCalled()
  expect((await rows).map(([key]) => key)).toEqual(['a'])
  for (const call of locking) expect(call).toHaveBeenCalledOnce()
  await iterator.close()
  await snapshot.close()
})
