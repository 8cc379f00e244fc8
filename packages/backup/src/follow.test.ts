import { Buffer } from 'node:buffer'
import { CordilleraError, SeededRandom, type Version } from '@cordillera/base'
import { ELECTED_ROW } from '@cordillera/etcd'
import { expect, it } from 'vitest'
import { listBackups, periodsOf, verifyBackups } from './catalog.js'
import { type FollowEvent, type FollowOptions, followChanges } from './follow.js'
import { Job } from './job.js'
import { LOCATION, Rig } from './testing/model-store.js'

function follow(rig: Rig, options: Partial<FollowOptions> = {}) {
  const stopping = new AbortController()
  const events: FollowEvent[] = []
  const onEvent = (event: FollowEvent) => events.push(event)
  const all = { intervalMs: 100, baseEveryMs: 1e9, signal: stopping.signal, onEvent, ...options }
  const ended = followChanges(rig.host, rig.source, LOCATION, all)
  ended.catch(() => {})
  const stop = (): Promise<void> => {
    stopping.abort()
    return rig.settle(ended)
  }
  return { stop, events, count: (kind: FollowEvent['kind']) => events.filter((event) => event.kind === kind).length }
}

/** Writes a new value every 50 ms. */
async function count(rig: Rig, times: number): Promise<Version[]> {
  const versions: Version[] = []
  for (let i = 0; i < times; i++) {
    versions.push(rig.source.set({ 'k\0counter': `${rig.source.items.length}` }))
    await rig.pass(50)
  }
  return versions
}

const list = (rig: Rig) => rig.settle(Job.run(rig.host, {}, (job) => listBackups(job, LOCATION)))
const verify = (rig: Rig) => rig.settle(verifyBackups(rig.host, LOCATION, {}))

it.each([1, 2, 3, 4])('a base and its log equal the model at every version (seed %i)', async (seed) => {
  const rig = new Rig()
  const { source } = rig
  const random = new SeededRandom(seed)
  const key = (): string => `${['a', 'cordillera.locks', 'k'][random.below(3)]}\0${random.below(12)}`
  const change = (): void => {
    const kind = random.below(10)
    const end = source.now() + 1_000 * [20, 400, 1e7][random.below(3)]!
    const alive = source.dump().filter((entry) => entry.includes('@'))
    const [touched, value] = alive[random.below(Math.max(1, alive.length))]?.split(/[=@]/) ?? []
    if (kind < 3 && touched !== undefined) source.set({ [touched]: value! }, end, 'renew')
    else
      source.set(
        { [key()]: kind < 5 ? null : `v${kind}`, [key()]: `${source.items.length}` },
        kind % 2 ? end : undefined,
      )
  }
  for (let i = 0; i < 30; i++) change()
  // The base reads one entry at a time, and keys change between its pages.
  const following = follow(rig, { bytesPerSecMax: 200, baseEveryMs: 300 })
  for (let i = 0; i < 150; i++) await rig.pass(random.below(25)).then(change)
  await following.stop()
  expect(following.count('base')).toBeGreaterThan(1)
  await rig.pass(1_000)
  const [{ first, last }, ...others] = periodsOf(await list(rig)) as [{ first: Version; last: Version }]
  expect([others, last > source.items.at(-1)!.version, source.openSnapshots]).toEqual([[], true, 0])
  for (const at of source.items
    .flatMap(({ version }) => [version - 1, version])
    .filter((version) => version >= first)) {
    const expected = source.dump(at, source.now()).filter((entry) => !entry.startsWith('cordillera.locks'))
    expect(await rig.restored(at)).toEqual(expected)
  }
  await expect(rig.restored(first - 1)).rejects.toMatchObject({ code: 'NOT_FOUND' })
  await expect(rig.restored(last + 1)).rejects.toMatchObject({ code: 'NOT_FOUND' })
  expect(rig.host.openScratches).toBe(0)
})

it('goes on at its last file, and after a gap with a new base', async () => {
  const rig = new Rig()
  const run = async () => {
    const following = follow(rig)
    await count(rig, 5)
    await following.stop()
    return [following.count('base'), following.count('gap')]
  }
  expect(await run()).toEqual([1, 0])
  const [whileDown] = await count(rig, 1)
  expect(await run()).toEqual([0, 0])
  const [lost] = await count(rig, 1)
  rig.source.compacted = lost!
  expect(await run()).toEqual([1, 1])
  expect(periodsOf(await list(rig))).toHaveLength(2)
  expect((await verify(rig)).problems).toEqual([])
  expect(await rig.restored(whileDown)).toEqual(rig.source.dump(whileDown))
  await expect(rig.restored(lost)).rejects.toMatchObject({
    code: 'NOT_FOUND',
    message: expect.stringMatching(/restored: \S+ to \S+, \S+ to/),
  })
  expect(await rig.restored()).toEqual(rig.source.dump())
})

it('takes a time as the moment before its millisecond', async () => {
  const rig = new Rig()
  const following = follow(rig)
  await count(rig, 3)
  const [before, earliest] = [rig.source.dump(), 1_800_000_000_000_000 + rig.clock.now() * 1_000]
  await count(rig, 1)
  await following.stop()
  const target = rig.newStore()
  await rig.restore(target, { moment: { earliest, latest: earliest + 999 } })
  expect(target.dump()).toEqual(before)
})

it('restores a moment before the clock of the source jumped ahead', async () => {
  const rig = new Rig()
  const following = follow(rig, { baseEveryMs: 1e12 })
  const before = (await count(rig, 3)).at(-1)!
  rig.source.clockOffsetMs = 365 * 86_400_000
  await count(rig, 3)
  await following.stop()
  expect(await rig.restored(before)).toEqual(rig.source.dump(before))
  await expect(rig.restored()).rejects.toMatchObject({ code: 'CONFLICT' })
})

it('says that the configuration is that of the base', async () => {
  const rig = new Rig()
  const following = follow(rig)
  const versions = await count(rig, 3)
  await following.stop()
  expect((await rig.restore(rig.newStore())).configAt).toBeLessThan(versions[1]!)
  expect(await rig.restore(rig.newStore(), { config: 'skip' })).not.toHaveProperty('configAt')
})

it("logs no heartbeats of etcd's reaper", async () => {
  const rig = new Rig()
  const following = follow(rig)
  await rig.pass(1_000)
  rig.source.set({ [ELECTED_ROW]: '1', 'k\0counter': '1' })
  await following.stop()
  expect(following.events.filter((event) => event.kind === 'log' && event.changes > 0)).toMatchObject([{ changes: 1 }])
})

it('ends if its keyspace is mistyped', async () => {
  const rig = new Rig()
  const following = follow(rig, { keyspace: 'typo' })
  await count(rig, 3)
  await expect(following.stop()).rejects.toMatchObject({
    code: 'NOT_FOUND',
    message: expect.stringContaining('check the spelling, or write an entry'),
  })
})

it('refuses a moment that the backups of two databases reach', async () => {
  const rig = new Rig()
  const following = follow(rig)
  await count(rig, 3)
  const { at } = await rig.backUp({}, rig.newStore())
  await count(rig, 1)
  await following.stop()
  await expect(rig.restored(at)).rejects.toMatchObject({ code: 'CONFLICT' })
  const [base] = await list(rig)
  expect(await rig.restored(at, base!.path)).toEqual(rig.source.dump(at))
})

it('spreads a large batch over several files', async () => {
  const rig = new Rig()
  const following = follow(rig)
  await count(rig, 3)
  rig.source.set(Object.fromEntries([...'abc'].map((key) => [`k\0${key}`, Buffer.alloc(9 << 20, key)])))
  await following.stop()
  expect((await rig.restored()).join() === rig.source.dump().join()).toBe(true)
  rig.host.paths.delete(rig.files().find((path) => path.includes('2of3'))!)
  await expect(rig.restored()).rejects.toMatchObject({ code: 'CORRUPT' })
})

it('keeps every moment of its window, and deletes what is older', async () => {
  const rig = new Rig()
  const plain = await rig.backUp()
  const following = follow(rig, { baseEveryMs: 500, keepMs: 1_200 })
  const versions = await count(rig, 80)
  await following.stop()
  for (const at of versions.slice(-24)) expect(await rig.restored(at)).toEqual(rig.source.dump(at))
  await expect(rig.restored(versions[20])).rejects.toMatchObject({ code: 'NOT_FOUND' })
  expect(rig.files().filter((path) => /\/log\/.*\.gz$/.test(path)).length).toBeLessThan(35)
  expect(rig.files().filter((path) => path.endsWith('.end')).length).toBeLessThan(35)
  await rig.backUp({ keep: 2 })
  expect((await list(rig)).map(({ path }) => path)).toContain(plain.path)
  expect((await verify(rig)).problems).toEqual([])
  expect(rig.source.recorded.at(-2)).toBeGreaterThan(versions.at(-24)!)
})

it('makes room in a full location before it writes', async () => {
  const rig = new Rig()
  let following = follow(rig, { baseEveryMs: 300 })
  await count(rig, 30)
  await following.stop()
  const full = rig.files().length
  Object.defineProperty(rig.host, 'freeBytes', { get: () => (rig.files().length < full ? 2 ** 40 : 0) })
  following = follow(rig, { keepMs: 300 })
  await count(rig, 3)
  await following.stop()
  expect([following.count('gap'), await rig.restored()]).toEqual([0, rig.source.dump()])
})

it('names every file that is damaged or missing, and writes nothing', async () => {
  const rig = new Rig()
  rig.source.boundaries = ['k\0b']
  rig.source.set({ 'k\0a': '1', 'k\0b': '2' })
  await rig.backUp().then(({ path }) => rig.host.files.rename(path, '/elsewhere'))
  const following = follow(rig)
  await count(rig, 6)
  await following.stop()
  const { paths } = rig.host
  for (const path of rig.files().filter((path) => !path.endsWith('.end'))) {
    const location = path.startsWith(LOCATION) ? LOCATION : '/elsewhere'
    const intact = paths.get(path)!
    const flipped = [0, 4, intact.length >> 1, intact.length - 1].map((at) =>
      Buffer.from(intact).fill(intact[at]! ^ 1, at, at + 1),
    )
    for (const bytes of [
      undefined,
      Buffer.alloc(0),
      intact.subarray(0, -1),
      Buffer.concat([intact, Buffer.alloc(1)]),
      ...flipped,
    ]) {
      if (bytes === undefined) paths.delete(path)
      else paths.set(path, bytes)
      // Only the beginning of a missing log file's name is known.
      const named = bytes === undefined ? path.replace(/-\d+-1of1-.*/, '-*.gz') : path
      const { problems } = await rig.settle(verifyBackups(rig.host, location, {}))
      expect(problems.map((problem) => problem.path)).toEqual([named])
      const target = rig.newStore()
      await expect(rig.restore(target, {}, location), path).rejects.toMatchObject({
        code: 'CORRUPT',
        details: { files: [named] },
      })
      expect([target.items, target.configWrites]).toEqual([[], []])
    }
    paths.set(path, intact)
  }
})

it('can be listed, and copied later, while it runs', async () => {
  const rig = new Rig()
  const following = follow(rig)
  const versions = await count(rig, 6)
  const { paths } = rig.host
  const listed = [...paths.keys()]
  await count(rig, 6)
  await following.stop()
  for (const path of listed) paths.set(path.replace(LOCATION, '/copy'), paths.get(path) ?? null)
  expect((await rig.settle(verifyBackups(rig.host, '/copy', {}))).problems).toEqual([])
  expect(versions.map((version) => rig.source.dump(version))).toContainEqual(await rig.restored(undefined, '/copy'))
})

it('begins anew if its log has a hole, and leaves the moments before the hole', async () => {
  const rig = new Rig()
  let following = follow(rig)
  const versions = await count(rig, 12)
  await following.stop()
  rig.host.paths.delete(
    rig
      .files()
      .filter((path) => path.includes('1of1'))
      .at(-2)!,
  )
  following = follow(rig)
  await count(rig, 3)
  await following.stop()
  expect([following.count('gap'), await rig.restored()]).toEqual([1, rig.source.dump()])
  expect(await rig.restored(versions[3])).toEqual(rig.source.dump(versions[3]))
  await expect(rig.restored(versions[11])).rejects.toMatchObject({ code: 'CORRUPT' })
})

it.each(['once', 'for good'])('promises only what it has if a file operation fails %s', async (how) => {
  for (let failAt = 1, calls = 1; calls >= failAt - 1; failAt += how === 'once' ? 3 : 1) {
    const rig = new Rig()
    calls = 0
    rig.host.onCall = () =>
      (++calls === failAt || (how !== 'once' && calls > failAt)) &&
      Promise.reject(new CordilleraError('CONFIG_INVALID'))
    const options = { baseEveryMs: 120, keepMs: 10 }
    const killed = follow(rig, options)
    const versions = await count(rig, 6)
    await killed.stop().catch(() => {})
    rig.host.onCall = () => {}
    const following = follow(rig)
    versions.push(...(await count(rig, 3)))
    await following.stop()
    expect((await verify(rig)).problems, `operation ${failAt}`).toEqual([])
    const [{ first }] = periodsOf(await list(rig)) as [{ first: Version; last: Version }]
    for (const at of versions.filter((version) => version >= first))
      expect(await rig.restored(at)).toEqual(rig.source.dump(at))
  }
})

it('a quiet log grows every minute, so that a restart resumes within the watch history', async () => {
  const rig = new Rig()
  const following = follow(rig, { intervalMs: 60_000 })
  await rig.pass(65_000)
  expect(following.count('log')).toBe(2)
  await following.stop()
})
