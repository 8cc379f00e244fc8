import { Buffer } from 'node:buffer'
import { basename } from 'node:path'
import { CordilleraError, sleep } from '@cordillera/base'
import { expect, it, vi } from 'vitest'
import type { JobProgress } from './backup-job-context.js'
import { verifyBackups } from './catalog.js'
import { createBackup } from './create.js'
import { folderName } from './format.js'
import { BackupFixture, FakeMvccStore, LOCATION } from './testing/fake-mvcc-store.js'

/** 100 entries fill 6.4 MB. */
function fill(store: FakeMvccStore, from: number, to: number, text = 'v'): void {
  for (let i = from; i < to; i++) store.set({ [`k\0${1_000 + i}`]: Buffer.alloc(64_000, `${text}${i}`) })
}

function smallRig(): BackupFixture {
  const fixture = new BackupFixture()
  fixture.source.boundaries = ['k\0b']
  fixture.source.set({ 'k\0a': '1', 'k\0b': '2' })
  return fixture
}

it('sorts after a backup whose version is a little ahead, and does not wait for a wrong clock', async () => {
  const fixture = smallRig()
  const twin = (clockOffsetMs: number) => Object.assign(new FakeMvccStore(fixture.clock, 'a'), { clockOffsetMs })
  const { at } = await fixture.backUp({}, twin(3_000))
  expect((await fixture.backUp()).at).toBeGreaterThan(at)
  expect(await fixture.restored()).toEqual(fixture.source.dump())
  const wrong = await fixture.backUp({}, twin(3_600_000))
  expect((await fixture.backUp()).at).toBeLessThan(wrong.at)
})

it('does not ask each empty range for a page', async () => {
  const fixture = smallRig()
  fixture.source.boundaries = Array.from({ length: 2_000 }, (_, i) => `k\0a${1_000 + i}`)
  fixture.source.set({ 'k\0a2000': '3' })
  const scan = vi.spyOn(fixture.source, 'scan')
  await fixture.backUp()
  expect(scan.mock.calls.length).toBeLessThan(10)
  expect(await fixture.restored()).toEqual(fixture.source.dump())
})

it('goes range by range if every wider scan times out', async () => {
  const fixture = smallRig()
  const { source } = fixture
  source.boundaries = Array.from({ length: 10 }, (_, i) => `k\0a${i}`)
  const scan = source.scan.bind(source)
  source.scan = async (plan) => {
    if (source.splitByRange({ start: plan.start, end: plan.end! }).length > 1) throw new CordilleraError('UNAVAILABLE')
    return scan(plan)
  }
  await fixture.backUp()
  expect(await fixture.restored()).toEqual(source.dump())
})

it('has the state of one version while writes go on, without system keys and locks', async () => {
  const fixture = smallRig()
  fixture.source.set({ '\0settings': 's', 'cordillera.locks\0x': 'lock', 'cordillera.locks2\0': '' })
  let count = 0
  fixture.source.onCall = () => {
    fixture.source.set({ 'k\0a': `${++count}!`, 'k\0b': null, 'k\0c': 'new' })
    if (count % 3 === 1) throw new CordilleraError(count === 1 ? 'UNAVAILABLE' : 'OVERLOADED')
  }
  const created = await fixture.backUp()
  expect(created).toMatchObject({ entries: 3, bytes: 4 })
  expect(await fixture.restored()).toEqual(['cordillera.locks2\0=', 'k\0a=1', 'k\0b=2'])
  expect([fixture.source.recorded, fixture.source.openSnapshots, fixture.clock.pendingTimers]).toEqual([
    [created.at],
    0,
    0,
  ])
})

it('links the chunks that are unchanged, and never a damaged one', async () => {
  const fixture = new BackupFixture()
  fill(fixture.source, 0, 330)
  fixture.source.set({ 'k\x001200x': Buffer.alloc(12 << 20, 'large') })
  const reports: JobProgress[] = []
  const first = await fixture.backUp({ onProgress: (progress) => reports.push(progress) })
  expect(reports.at(-1)).toMatchObject({ entries: 331, bytes: first.bytes })
  expect(reports.at(-1)!.totalBytes! / first.bytes).toBeCloseTo(1, 1)
  const chunksOf = (folder: string) => fixture.files().filter((path) => path.startsWith(folder) && path.endsWith('.gz'))
  const damaged = chunksOf(first.path).at(-1)!
  fixture.host.paths.set(damaged, Buffer.from('damaged'))
  fill(fixture.source, 10, 13, 'changed')
  fixture.source.set({ 'k\x001010x': 'inserted', 'k\x001020': null })
  const written: string[] = []
  fixture.host.onCall = (name, path) => name === 'write' && written.push(path)
  const second = await fixture.backUp({ keep: 1 })
  expect(chunksOf(second.path).length).toBeGreaterThanOrEqual(5)
  expect(written.filter((path) => path.endsWith('.gz'))).toHaveLength(2)
  expect(await fixture.folders()).toHaveLength(1)
  expect((await fixture.restored()).join() === fixture.source.dump().join()).toBe(true)
})

it('counts only backups of the same cluster and part for keep', async () => {
  const fixture = smallRig()
  const part = { keyspace: 'k', prefix: 'a' }
  const kept = [await fixture.backUp({ part }), await fixture.backUp({}, fixture.newStore())]
  await fixture.backUp()
  kept.push(await fixture.backUp(), await fixture.backUp({ keep: 2 }))
  await fixture.backUp({ keep: 1 }, new FakeMvccStore(fixture.clock, 'c')).then((empty) => kept.push(empty))
  expect((await fixture.folders()).map((name) => `${LOCATION}/${name}`).sort()).toEqual(
    kept.map(({ path }) => path).sort(),
  )
  expect(fixture.source.recorded).toHaveLength(3)
})

/** Gives the location room for this number of backups. Unfinished ones take room too. */
function limitRoom({ host }: BackupFixture, backups: number): void {
  host.files.measureVolume = async () => {
    const isFull = (await host.files.list(LOCATION)).length > backups
    return { sizeBytes: 1 << 30, freeBytes: isFull ? 0 : 1 << 30 }
  }
}

/** Changes the data after each backup, so that the next one needs room. Resolves to the names. */
async function backUpTimes(fixture: BackupFixture, count: number, keep?: number): Promise<string[]> {
  const names: string[] = []
  while (names.length < count) {
    const { path } = await fixture.backUp({ keep })
    fixture.source.set({ 'k\0a': path })
    names.push(basename(path))
  }
  return names
}

it('says how to make room in a full location, and a lower keep then makes it', async () => {
  const fixture = smallRig()
  const foreign = basename((await fixture.backUp({}, fixture.newStore())).path)
  const own = await backUpTimes(fixture, 3)
  limitRoom(fixture, 4)
  await expect(fixture.backUp({ keep: 14 })).rejects.toMatchObject({
    code: 'DISK_FULL',
    message: expect.stringMatching(`keep fewer than 3.* 1 of the folders, such as ${foreign}`),
  })
  expect(await fixture.folders()).toEqual([foreign, ...own])
  const later = await backUpTimes(fixture, 3, 2)
  expect(await fixture.folders()).toEqual([foreign, ...later.slice(1)])
})

it('gives no advice on the location if the disk of the database is full', async () => {
  const fixture = smallRig()
  await backUpTimes(fixture, 2)
  const full = new CordilleraError('DISK_FULL')
  fixture.source.onCall = () => Promise.reject(full)
  await expect(fixture.backUp({ keep: 2 })).rejects.toBe(full)
})

it('leaves as many intact backups as keep says, even if the new one fails', async () => {
  const fixture = smallRig()
  const own = await backUpTimes(fixture, 5)
  const chunk = fixture.files().find((path) => path.includes(own[3]!) && path.endsWith('.gz'))!
  fixture.host.paths.set(chunk, Buffer.from('damaged'))
  const unfinished = `${folderName(fixture.source.now())}.partial`
  await fixture.host.files.makeFolder(`${LOCATION}/${unfinished}`)
  limitRoom(fixture, 1)
  await expect(fixture.backUp({ keep: 2 })).rejects.toMatchObject({ code: 'DISK_FULL' })
  expect(await fixture.folders()).toEqual([...own.slice(2), unfinished])
  limitRoom(fixture, 9)
  const { path } = await fixture.backUp({ keep: 2 })
  expect(await fixture.folders()).toEqual([own[4], unfinished, basename(path)])
})

it('does not let a backup that it has found damaged push out an intact one', async () => {
  const fixture = smallRig()
  const own = await backUpTimes(fixture, 3)
  fixture.host.paths.delete(fixture.files().find((path) => path.includes(own[2]!) && path.endsWith('.gz'))!)
  const { path } = await fixture.backUp({ keep: 2 })
  expect(await fixture.folders()).toEqual([...own.slice(1), basename(path)])
})

it('still makes backups while an old one cannot be deleted, and reports that', async () => {
  const fixture = smallRig()
  const own = await backUpTimes(fixture, 3)
  const denied = new CordilleraError('CONFIG_INVALID')
  fixture.host.onCall = (name, path) => name === 'rename' && path.endsWith(own[0]!) && Promise.reject(denied)
  await expect(fixture.backUp({ keep: 2 })).rejects.toBe(denied)
  expect(await fixture.restored()).toEqual(fixture.source.dump())
})

it('neither counts nor deletes a base when it makes room', async () => {
  const fixture = smallRig()
  const takeBase = () =>
    fixture.backUp({ base: { log: `${'0'.repeat(16)}-${fixture.source.now()}`, from: 1, logged: async () => {} } })
  const first = await takeBase()
  const own = await backUpTimes(fixture, 2)
  const last = await takeBase()
  limitRoom(fixture, 1)
  await expect(fixture.backUp({ keep: 1 })).rejects.toMatchObject({ code: 'DISK_FULL' })
  expect(await fixture.folders()).toEqual([basename(first.path), own[1], basename(last.path)])
})

it('refuses a part without entries, unless it has had some', async () => {
  const fixture = smallRig()
  await expect(fixture.backUp({ part: { keyspace: 'typo', prefix: '' } })).rejects.toMatchObject({ code: 'NOT_FOUND' })
  expect([await fixture.folders(), fixture.source.openSnapshots]).toEqual([[], 0])
  const part = { keyspace: 'k', prefix: 'a' }
  await fixture.backUp({ part })
  fixture.source.set({ 'k\0a': null })
  expect(await fixture.backUp({ part })).toMatchObject({ entries: 0 })
  expect(await fixture.restored()).toEqual([])
})

it('keeps the newer of two backups that run at once', async () => {
  const fixture = smallRig()
  // Both have their final names before either applies `keep`.
  fixture.host.onCall = (name, path) => name === 'syncFolder' && path === LOCATION && sleep(fixture.clock, 100)
  const start = () => createBackup(fixture.host, fixture.source, LOCATION, { part: null, keep: 1 })
  const both = await fixture.settle(Promise.all([start(), start()]))
  const newer = both.reduce((a, b) => (a.at > b.at ? a : b))
  expect(await fixture.restored(newer.at)).toEqual(fixture.source.dump())
})

it('never lets a slow backup delete a newer one', async () => {
  const fixture = smallRig()
  const slow = createBackup(fixture.host, fixture.source, LOCATION, { part: null, keep: 1, bytesPerSecMax: 1 })
  await fixture.pass(100)
  fixture.source.set({ 'k\0b': 'newer' })
  await fixture.backUp({ keep: 1 })
  await fixture.settle(slow)
  expect(await fixture.restored()).toEqual(fixture.source.dump())
})

it.each([
  [
    'SNAPSHOT_EXPIRED',
    (fixture: BackupFixture) => (fixture.source.onCall = () => Promise.reject(new CordilleraError('SNAPSHOT_EXPIRED'))),
  ],
  [
    'STATE_DAMAGED',
    (fixture: BackupFixture) => (fixture.source.onCall = () => Promise.reject(new CordilleraError('STATE_DAMAGED'))),
  ],
  [
    'UNAVAILABLE',
    (fixture: BackupFixture) => (fixture.source.onCall = () => Promise.reject(new CordilleraError('UNAVAILABLE'))),
  ],
  ['DISK_FULL', (fixture: BackupFixture) => (fixture.source.onCall = () => (fixture.host.freeBytes = 500 << 20))],
])('leaves no backup and no snapshot after %s', async (code, breakIt) => {
  const fixture = smallRig()
  breakIt(fixture)
  await expect(fixture.backUp()).rejects.toMatchObject({ code })
  expect([await fixture.folders(), fixture.source.openSnapshots, fixture.source.recorded]).toEqual([[], 0, []])
})

it('leaves only an eighth of a small volume free', async () => {
  const fixture = smallRig()
  Object.assign(fixture.host, { sizeBytes: 512 << 20, freeBytes: 63 << 20 })
  await expect(fixture.backUp()).rejects.toMatchObject({ code: 'DISK_FULL' })
  fixture.host.freeBytes = 64 << 20
  await fixture.backUp()
})

it('ends and frees its snapshot if the location hangs, or if it is aborted', async () => {
  const fixture = smallRig()
  fixture.host.onCall = (name) => name === 'write' && new Promise(() => {})
  await expect(fixture.backUp()).rejects.toMatchObject({
    code: 'DISK_FAILED',
    message: expect.stringMatching(/5 minutes/),
  })
  fixture.host.onCall = () => {}
  const stop = new AbortController()
  fixture.clock.after(100, () => stop.abort())
  await expect(fixture.backUp({ signal: stop.signal, bytesPerSecMax: 1 })).rejects.toMatchObject({
    code: 'LEVEL_ABORTED',
  })
  expect([fixture.source.openSnapshots, fixture.clock.pendingTimers]).toEqual([0, 0])
  expect(await fixture.folders()).toEqual([expect.stringMatching(/\.partial$/)])
  fixture.clock.stall(25 * 3_600_000)
  await fixture.backUp()
  expect(await fixture.folders()).toEqual([expect.stringMatching(/\d$/)])
})

it('ends if the database never answers, and frees its snapshot once it does', async () => {
  const fixture = smallRig()
  const answer = sleep(fixture.clock, 3_600_000)
  fixture.source.onCall = () => answer
  await expect(fixture.backUp({ signal: AbortSignal.abort() })).rejects.toMatchObject({ code: 'LEVEL_ABORTED' })
  await expect(fixture.backUp()).rejects.toMatchObject({ code: 'UNAVAILABLE' })
  expect(fixture.clock.now()).toBeLessThan(310_000)
  await fixture.pass(3_600_000)
  expect([await fixture.folders(), fixture.source.openSnapshots]).toEqual([[], 0])
})

it('keeps to bytesPerSecMax, and so does a restore', async () => {
  const fixture = new BackupFixture()
  fill(fixture.source, 0, 50)
  await fixture.backUp({ bytesPerSecMax: 320_000 })
  expect(fixture.clock.now() / 10_000).toBeCloseTo(1, 1)
  await fixture.restore(fixture.newStore(), { bytesPerSecMax: 160_000 })
  expect(fixture.clock.now() / 30_000).toBeCloseTo(1, 1)
})

it('leaves only whole backups if the process dies at any file operation', async () => {
  for (let dieAt = 1, isDone = false; !isDone; dieAt++) {
    const fixture = smallRig()
    const states = new Map<number, string[]>()
    for (const value of ['first', 'second']) {
      fixture.source.set({ 'k\0b': value })
      states.set((await fixture.backUp()).at, fixture.source.dump())
    }
    fixture.source.set({ 'k\0b': 'third' })
    let calls = 0
    fixture.host.onCall = () => ++calls >= dieAt && Promise.reject(new Error('killed'))
    isDone = await fixture.backUp({ keep: 2 }).then(
      () => calls < dieAt,
      () => false,
    )
    fixture.host.onCall = () => {}
    const { backups, problems } = await fixture.settle(verifyBackups(fixture.host, LOCATION, {}))
    expect([backups >= 2, problems], `operation ${dieAt}`).toEqual([true, []])
    const [at, second] = [...states].at(-1)!
    expect(await fixture.restored(at)).toEqual(second)
    expect([second, fixture.source.dump()]).toContainEqual(await fixture.restored())
    await fixture.backUp({ keep: 1 })
    expect((await fixture.folders()).filter((name) => !name.endsWith('.partial'))).toHaveLength(1)
  }
})

it('fails instead of leaving a range out, and the next backup works', async () => {
  const fixture = smallRig()
  vi.spyOn(fixture.source, 'splitByRange').mockImplementationOnce(({ start }) => [{ start, end: 'b' }])
  await expect(fixture.backUp()).rejects.toThrow('leave no gap')
  expect(fixture.source.openSnapshots).toBe(0)
  expect(await fixture.backUp()).toMatchObject({ entries: 2 })
})
