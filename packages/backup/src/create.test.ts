import { Buffer } from 'node:buffer'
import { CordilleraError, sleep } from '@cordillera/base'
import { expect, it, vi } from 'vitest'
import { verifyBackups } from './catalog.js'
import { createBackup } from './create.js'
import type { Progress } from './job.js'
import { LOCATION, ModelStore, Rig } from './testing/model-store.js'

/** 100 entries fill 6.4 MB. */
function fill(store: ModelStore, from: number, to: number, text = 'v'): void {
  for (let i = from; i < to; i++) store.set({ [`k\0${1_000 + i}`]: Buffer.alloc(64_000, `${text}${i}`) })
}

function smallRig(): Rig {
  const rig = new Rig()
  rig.source.boundaries = ['k\0b']
  rig.source.set({ 'k\0a': '1', 'k\0b': '2' })
  return rig
}

it('sorts after a backup whose version is a little ahead, and does not wait for a wrong clock', async () => {
  const rig = smallRig()
  const twin = (clockOffsetMs: number) => Object.assign(new ModelStore(rig.clock, 'a'), { clockOffsetMs })
  const { at } = await rig.backUp({}, twin(3_000))
  expect((await rig.backUp()).at).toBeGreaterThan(at)
  expect(await rig.restored()).toEqual(rig.source.dump())
  const wrong = await rig.backUp({}, twin(3_600_000))
  expect((await rig.backUp()).at).toBeLessThan(wrong.at)
})

it('does not ask each empty range for a page', async () => {
  const rig = smallRig()
  rig.source.boundaries = Array.from({ length: 2_000 }, (_, i) => `k\0a${1_000 + i}`)
  rig.source.set({ 'k\0a2000': '3' })
  const scan = vi.spyOn(rig.source, 'scan')
  await rig.backUp()
  expect(scan.mock.calls.length).toBeLessThan(10)
  expect(await rig.restored()).toEqual(rig.source.dump())
})

it('goes range by range if every wider scan times out', async () => {
  const rig = smallRig()
  const { source } = rig
  source.boundaries = Array.from({ length: 10 }, (_, i) => `k\0a${i}`)
  const scan = source.scan.bind(source)
  source.scan = async (plan) => {
    if (source.splitByRange({ start: plan.start, end: plan.end! }).length > 1) throw new CordilleraError('UNAVAILABLE')
    return scan(plan)
  }
  await rig.backUp()
  expect(await rig.restored()).toEqual(source.dump())
})

it('has the state of one version while writes go on, without system keys and locks', async () => {
  const rig = smallRig()
  rig.source.set({ '\0settings': 's', 'cordillera.locks\0x': 'lock', 'cordillera.locks2\0': '' })
  let count = 0
  rig.source.onCall = () => {
    rig.source.set({ 'k\0a': `${++count}!`, 'k\0b': null, 'k\0c': 'new' })
    if (count % 3 === 1) throw new CordilleraError(count === 1 ? 'UNAVAILABLE' : 'OVERLOADED')
  }
  const created = await rig.backUp()
  expect(created).toMatchObject({ entries: 3, bytes: 4 })
  expect(await rig.restored()).toEqual(['cordillera.locks2\0=', 'k\0a=1', 'k\0b=2'])
  expect([rig.source.recorded, rig.source.openSnapshots, rig.clock.pendingTimers]).toEqual([[created.at], 0, 0])
})

it('links the chunks that are unchanged, and never a damaged one', async () => {
  const rig = new Rig()
  fill(rig.source, 0, 330)
  rig.source.set({ 'k\x001200x': Buffer.alloc(12 << 20, 'large') })
  const reports: Progress[] = []
  const first = await rig.backUp({ onProgress: (progress) => reports.push(progress) })
  expect(reports.at(-1)).toMatchObject({ entries: 331, bytes: first.bytes })
  expect(reports.at(-1)!.totalBytes! / first.bytes).toBeCloseTo(1, 1)
  const chunksOf = (folder: string) => rig.files().filter((path) => path.startsWith(folder) && path.endsWith('.gz'))
  const damaged = chunksOf(first.path).at(-1)!
  rig.host.paths.set(damaged, Buffer.from('damaged'))
  fill(rig.source, 10, 13, 'changed')
  rig.source.set({ 'k\x001010x': 'inserted', 'k\x001020': null })
  const written: string[] = []
  rig.host.onCall = (name, path) => name === 'write' && written.push(path)
  const second = await rig.backUp({ keep: 1 })
  expect(chunksOf(second.path).length).toBeGreaterThanOrEqual(5)
  expect(written.filter((path) => path.endsWith('.gz'))).toHaveLength(2)
  expect(await rig.folders()).toHaveLength(1)
  expect((await rig.restored()).join() === rig.source.dump().join()).toBe(true)
})

it('counts only backups of the same cluster and part for keep', async () => {
  const rig = smallRig()
  const part = { keyspace: 'k', prefix: 'a' }
  const kept = [await rig.backUp({ part }), await rig.backUp({}, rig.newStore())]
  await rig.backUp()
  kept.push(await rig.backUp(), await rig.backUp({ keep: 2 }))
  await rig.backUp({ keep: 1 }, new ModelStore(rig.clock, 'c')).then((empty) => kept.push(empty))
  expect((await rig.folders()).map((name) => `${LOCATION}/${name}`).sort()).toEqual(kept.map(({ path }) => path).sort())
  expect(rig.source.recorded).toHaveLength(3)
})

it('refuses a part without entries, unless it has had some', async () => {
  const rig = smallRig()
  await expect(rig.backUp({ part: { keyspace: 'typo', prefix: '' } })).rejects.toMatchObject({ code: 'NOT_FOUND' })
  expect([await rig.folders(), rig.source.openSnapshots]).toEqual([[], 0])
  const part = { keyspace: 'k', prefix: 'a' }
  await rig.backUp({ part })
  rig.source.set({ 'k\0a': null })
  expect(await rig.backUp({ part })).toMatchObject({ entries: 0 })
  expect(await rig.restored()).toEqual([])
})

it('keeps the newer of two backups that run at once', async () => {
  const rig = smallRig()
  // Both have their final names before either applies `keep`.
  rig.host.onCall = (name, path) => name === 'syncFolder' && path === LOCATION && sleep(rig.clock, 100)
  const start = () => createBackup(rig.host, rig.source, LOCATION, { part: null, keep: 1 })
  const both = await rig.settle(Promise.all([start(), start()]))
  const newer = both.reduce((a, b) => (a.at > b.at ? a : b))
  expect(await rig.restored(newer.at)).toEqual(rig.source.dump())
})

it('never lets a slow backup delete a newer one', async () => {
  const rig = smallRig()
  const slow = createBackup(rig.host, rig.source, LOCATION, { part: null, keep: 1, bytesPerSecMax: 1 })
  await rig.pass(100)
  rig.source.set({ 'k\0b': 'newer' })
  await rig.backUp({ keep: 1 })
  await rig.settle(slow)
  expect(await rig.restored()).toEqual(rig.source.dump())
})

it.each([
  [
    'SNAPSHOT_EXPIRED',
    (rig: Rig) => (rig.source.onCall = () => Promise.reject(new CordilleraError('SNAPSHOT_EXPIRED'))),
  ],
  ['STATE_DAMAGED', (rig: Rig) => (rig.source.onCall = () => Promise.reject(new CordilleraError('STATE_DAMAGED')))],
  ['UNAVAILABLE', (rig: Rig) => (rig.source.onCall = () => Promise.reject(new CordilleraError('UNAVAILABLE')))],
  ['DISK_FULL', (rig: Rig) => (rig.source.onCall = () => (rig.host.freeBytes = 500 << 20))],
])('leaves no backup and no snapshot after %s', async (code, breakIt) => {
  const rig = smallRig()
  breakIt(rig)
  await expect(rig.backUp()).rejects.toMatchObject({ code })
  expect([await rig.folders(), rig.source.openSnapshots, rig.source.recorded]).toEqual([[], 0, []])
})

it('leaves only an eighth of a small volume free', async () => {
  const rig = smallRig()
  Object.assign(rig.host, { sizeBytes: 512 << 20, freeBytes: 63 << 20 })
  await expect(rig.backUp()).rejects.toMatchObject({ code: 'DISK_FULL' })
  rig.host.freeBytes = 64 << 20
  await rig.backUp()
})

it('ends and frees its snapshot if the location hangs, or if it is aborted', async () => {
  const rig = smallRig()
  rig.host.onCall = (name) => name === 'write' && new Promise(() => {})
  await expect(rig.backUp()).rejects.toMatchObject({ code: 'DISK_FAILED', message: expect.stringMatching(/5 minutes/) })
  rig.host.onCall = () => {}
  const stop = new AbortController()
  rig.clock.after(100, () => stop.abort())
  await expect(rig.backUp({ signal: stop.signal, bytesPerSecMax: 1 })).rejects.toMatchObject({ code: 'LEVEL_ABORTED' })
  expect([rig.source.openSnapshots, rig.clock.pendingTimers]).toEqual([0, 0])
  expect(await rig.folders()).toEqual([expect.stringMatching(/\.partial$/)])
  rig.clock.stall(25 * 3_600_000)
  await rig.backUp()
  expect(await rig.folders()).toEqual([expect.stringMatching(/\d$/)])
})

it('ends if the database never answers, and frees its snapshot once it does', async () => {
  const rig = smallRig()
  const answer = sleep(rig.clock, 3_600_000)
  rig.source.onCall = () => answer
  await expect(rig.backUp({ signal: AbortSignal.abort() })).rejects.toMatchObject({ code: 'LEVEL_ABORTED' })
  await expect(rig.backUp()).rejects.toMatchObject({ code: 'UNAVAILABLE' })
  expect(rig.clock.now()).toBeLessThan(310_000)
  await rig.pass(3_600_000)
  expect([await rig.folders(), rig.source.openSnapshots]).toEqual([[], 0])
})

it('keeps to bytesPerSecMax, and so does a restore', async () => {
  const rig = new Rig()
  fill(rig.source, 0, 50)
  await rig.backUp({ bytesPerSecMax: 320_000 })
  expect(rig.clock.now() / 10_000).toBeCloseTo(1, 1)
  await rig.restore(rig.newStore(), { bytesPerSecMax: 160_000 })
  expect(rig.clock.now() / 30_000).toBeCloseTo(1, 1)
})

it('leaves only whole backups if the process dies at any file operation', async () => {
  for (let dieAt = 1, isDone = false; !isDone; dieAt++) {
    const rig = smallRig()
    const states = new Map<number, string[]>()
    for (const value of ['first', 'second']) {
      rig.source.set({ 'k\0b': value })
      states.set((await rig.backUp()).at, rig.source.dump())
    }
    rig.source.set({ 'k\0b': 'third' })
    let calls = 0
    rig.host.onCall = () => ++calls >= dieAt && Promise.reject(new Error('killed'))
    isDone = await rig.backUp({ keep: 2 }).then(
      () => calls < dieAt,
      () => false,
    )
    rig.host.onCall = () => {}
    const { backups, problems } = await rig.settle(verifyBackups(rig.host, LOCATION, {}))
    expect([backups >= 2, problems], `operation ${dieAt}`).toEqual([true, []])
    const [at, second] = [...states].at(-1)!
    expect(await rig.restored(at)).toEqual(second)
    expect([second, rig.source.dump()]).toContainEqual(await rig.restored())
    await rig.backUp({ keep: 1 })
    expect((await rig.folders()).filter((name) => !name.endsWith('.partial'))).toHaveLength(1)
  }
})

it('fails instead of leaving a range out, and the next backup works', async () => {
  const rig = smallRig()
  vi.spyOn(rig.source, 'splitByRange').mockImplementationOnce(({ start }) => [{ start, end: 'b' }])
  await expect(rig.backUp()).rejects.toThrow('leave no gap')
  expect(rig.source.openSnapshots).toBe(0)
  expect(await rig.backUp()).toMatchObject({ entries: 2 })
})
