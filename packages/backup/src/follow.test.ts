import { Buffer } from 'node:buffer'
import { CordilleraError, SeededRandom, type Version } from '@cordillera/base'
import { ELECTED_ROW } from '@cordillera/etcd'
import { expect, it } from 'vitest'
import { BackupJobContext } from './backup-job-context.js'
import { listBackups, periodsOf, verifyBackups } from './catalog.js'
import { type FollowEvent, type FollowOptions, followChanges } from './follow.js'
import { MANIFEST } from './format.js'
import { BackupFixture, FakeMvccStore, LOCATION } from './testing/fake-mvcc-store.js'

function follow(fixture: BackupFixture, options: Partial<FollowOptions> = {}) {
  const stopping = new AbortController()
  const events: FollowEvent[] = []
  const onEvent = (event: FollowEvent) => events.push(event)
  const all = { intervalMs: 100, baseEveryMs: 1e9, signal: stopping.signal, onEvent, ...options }
  const ended = followChanges(fixture.host, fixture.source, LOCATION, all)
  ended.catch(() => {})
  const stop = (): Promise<void> => {
    stopping.abort()
    return fixture.settle(ended)
  }
  return { stop, events, count: (kind: FollowEvent['kind']) => events.filter((event) => event.kind === kind).length }
}

/** Writes a new value every 50 ms. */
async function count(fixture: BackupFixture, times: number): Promise<Version[]> {
  const versions: Version[] = []
  for (let i = 0; i < times; i++) {
    versions.push(fixture.source.set({ 'k\0counter': `${fixture.source.items.length}` }))
    await fixture.pass(50)
  }
  return versions
}

const list = (fixture: BackupFixture) =>
  fixture.settle(BackupJobContext.run(fixture.host, {}, (job) => listBackups(job, LOCATION)))
const verify = (fixture: BackupFixture) => fixture.settle(verifyBackups(fixture.host, LOCATION, {}))

it.each([1, 2, 3, 4])('a base and its log equal the model at every version (seed %i)', async (seed) => {
  const fixture = new BackupFixture()
  const { source } = fixture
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
  const following = follow(fixture, { bytesPerSecMax: 200, baseEveryMs: 300 })
  for (let i = 0; i < 150; i++) await fixture.pass(random.below(25)).then(change)
  await following.stop()
  expect(following.count('base')).toBeGreaterThan(1)
  await fixture.pass(1_000)
  const [{ first, last }, ...others] = periodsOf(await list(fixture)) as [{ first: Version; last: Version }]
  expect([others, last > source.items.at(-1)!.version, source.openSnapshots]).toEqual([[], true, 0])
  for (const at of source.items
    .flatMap(({ version }) => [version - 1, version])
    .filter((version) => version >= first)) {
    const expected = source.dump(at, source.now()).filter((entry) => !entry.startsWith('cordillera.locks'))
    expect(await fixture.restored(at)).toEqual(expected)
  }
  await expect(fixture.restored(first - 1)).rejects.toMatchObject({ code: 'NOT_FOUND' })
  await expect(fixture.restored(last + 1)).rejects.toMatchObject({ code: 'NOT_FOUND' })
  expect(fixture.host.openScratches).toBe(0)
})

it('goes on at its last file, and after a gap with a new base', async () => {
  const fixture = new BackupFixture()
  const run = async () => {
    const following = follow(fixture)
    await count(fixture, 5)
    await following.stop()
    return [following.count('base'), following.count('gap')]
  }
  expect(await run()).toEqual([1, 0])
  const [whileDown] = await count(fixture, 1)
  expect(await run()).toEqual([0, 0])
  const [lost] = await count(fixture, 1)
  fixture.source.compacted = lost!
  expect(await run()).toEqual([1, 1])
  expect(periodsOf(await list(fixture))).toHaveLength(2)
  expect((await verify(fixture)).problems).toEqual([])
  expect(await fixture.restored(whileDown)).toEqual(fixture.source.dump(whileDown))
  await expect(fixture.restored(lost)).rejects.toMatchObject({
    code: 'NOT_FOUND',
    message: expect.stringMatching(/restored: \S+ to \S+, \S+ to/),
  })
  expect(await fixture.restored()).toEqual(fixture.source.dump())
})

it('takes a time as the moment before its millisecond', async () => {
  const fixture = new BackupFixture()
  const following = follow(fixture)
  await count(fixture, 3)
  const [before, earliest] = [fixture.source.dump(), 1_800_000_000_000_000 + fixture.clock.now() * 1_000]
  await count(fixture, 1)
  await following.stop()
  const target = fixture.newStore()
  await fixture.restore(target, { moment: { earliest, latest: earliest + 999 } })
  expect(target.dump()).toEqual(before)
})

it('restores a moment before the clock of the source jumped ahead', async () => {
  const fixture = new BackupFixture()
  const following = follow(fixture, { baseEveryMs: 1e12 })
  const before = (await count(fixture, 3)).at(-1)!
  fixture.source.clockOffsetMs = 365 * 86_400_000
  await count(fixture, 3)
  await following.stop()
  expect(await fixture.restored(before)).toEqual(fixture.source.dump(before))
  await expect(fixture.restored()).rejects.toMatchObject({ code: 'CONFLICT' })
})

/** The users after a restore, and the version that it reports for them if that is another one. */
async function usersAt(fixture: BackupFixture, at: Version) {
  const target = fixture.newStore()
  const { configAt } = await fixture.restore(target, { moment: { earliest: at, latest: at } })
  return [JSON.parse(target.configWrites[0]!).users, configAt]
}

it.each([1, 2])('restores the users of every version, through bases and failed reads (seed %i)', async (seed) => {
  const [fixture, random] = [new BackupFixture(), new SeededRandom(seed)]
  const { source } = fixture
  const changes = [source.setUsers('0')]
  const { readConfig } = source.config
  const following = follow(fixture, { baseEveryMs: 300, keepMs: 1e6 })
  await fixture.pass(100)
  source.config.readConfig = (at) =>
    random.below(6) === 0 ? Promise.reject(new CordilleraError('UNAVAILABLE')) : readConfig(at)
  while (changes.length < 40) {
    changes.push(source.setUsers(`${changes.length % 3}`))
    await count(fixture, random.below(3))
  }
  source.config.readConfig = readConfig
  await following.stop()
  for (let i = 1; i < changes.length; i++) {
    expect(await usersAt(fixture, changes[i]! - 1)).toEqual([`${(i - 1) % 3}`, undefined])
    expect(await usersAt(fixture, changes[i]!)).toEqual([`${i % 3}`, undefined])
  }
  expect([source.openSnapshots, (await verify(fixture)).problems]).toEqual([0, []])
})

it('restores the later users, and says so, for a moment in which it was down', async () => {
  const fixture = new BackupFixture()
  const { source } = fixture
  source.setUsers('former')
  let following = follow(fixture)
  await count(fixture, 3)
  await following.stop()
  const [removed, added] = [source.setUsers(''), source.setUsers('next')]
  source.safePoint = added
  following = follow(fixture)
  await count(fixture, 3)
  await following.stop()
  expect([await usersAt(fixture, removed), await usersAt(fixture, added)]).toEqual([
    ['next', added],
    ['next', undefined],
  ])
})

it('saves the entries while the users cannot be read, and a restore says how old those are', async () => {
  const fixture = new BackupFixture()
  fixture.source.setUsers('ada')
  const following = follow(fixture)
  await count(fixture, 3)
  fixture.source.config.readConfig = () => new Promise(() => {})
  const at = (await count(fixture, 3)).at(-1)!
  await following.stop()
  expect(await usersAt(fixture, at)).toEqual(['ada', expect.toSatisfy((version) => version < at)])
  expect(await fixture.restored(at)).toEqual(fixture.source.dump(at))
  expect(await fixture.restore(fixture.newStore(), { config: 'skip' })).not.toHaveProperty('configAt')
})

it('saves the users of a node that does not say when they changed', async () => {
  const fixture = new BackupFixture()
  let users = 'former'
  fixture.source.config.readConfig = async () => JSON.stringify({ users })
  const following = follow(fixture)
  await count(fixture, 3)
  users = ''
  const [at] = await count(fixture, 3)
  await following.stop()
  expect(await usersAt(fixture, at!)).toEqual(['', expect.toSatisfy((version) => version > at!)])
})

it("logs no heartbeats of etcd's reaper", async () => {
  const fixture = new BackupFixture()
  const following = follow(fixture)
  await fixture.pass(1_000)
  fixture.source.set({ [ELECTED_ROW]: '1', 'k\0counter': '1' })
  await following.stop()
  expect(following.events.filter((event) => event.kind === 'log' && event.changes > 0)).toMatchObject([{ changes: 1 }])
})

it('ends if its keyspace is mistyped', async () => {
  const fixture = new BackupFixture()
  const following = follow(fixture, { keyspace: 'typo' })
  await count(fixture, 3)
  await expect(following.stop()).rejects.toMatchObject({
    code: 'NOT_FOUND',
    message: expect.stringContaining('check the spelling, or write an entry'),
  })
})

it('refuses a moment that the backups of two databases reach', async () => {
  const fixture = new BackupFixture()
  const following = follow(fixture)
  await count(fixture, 3)
  const { at } = await fixture.backUp({}, fixture.newStore())
  await count(fixture, 1)
  await following.stop()
  await expect(fixture.restored(at)).rejects.toMatchObject({ code: 'CONFLICT' })
  const [base] = await list(fixture)
  expect(await fixture.restored(at, base!.path)).toEqual(fixture.source.dump(at))
})

it('gives a third database no moment of a log beside the backups of another one', async () => {
  const fixture = new BackupFixture()
  await fixture.backUp({}, new FakeMvccStore(fixture.clock, 'c'))
  const following = follow(fixture)
  const at = (await count(fixture, 6)).at(-1)!
  await following.stop()
  await expect(fixture.restored(at)).rejects.toMatchObject({ code: 'CONFLICT' })
  const { first } = (await list(fixture))[1]!
  expect(await fixture.restored(first)).toEqual(fixture.source.dump(first))
  const inPlace = { moment: { earliest: at, latest: at }, existing: 'keep' } as const
  expect(await fixture.restore(fixture.source, inPlace)).toMatchObject({ at })
})

it('spreads a large batch over several files', async () => {
  const fixture = new BackupFixture()
  const following = follow(fixture)
  await count(fixture, 3)
  fixture.source.set(Object.fromEntries([...'abc'].map((key) => [`k\0${key}`, Buffer.alloc(9 << 20, key)])))
  await following.stop()
  expect((await fixture.restored()).join() === fixture.source.dump().join()).toBe(true)
  fixture.host.paths.delete(fixture.files().find((path) => path.includes('2of4'))!)
  await expect(fixture.restored()).rejects.toMatchObject({ code: 'CORRUPT' })
})

it('keeps every moment of its window, and deletes what is older', async () => {
  const fixture = new BackupFixture()
  const plain = await fixture.backUp()
  const following = follow(fixture, { baseEveryMs: 500, keepMs: 1_200 })
  const versions = await count(fixture, 80)
  await following.stop()
  for (const at of versions.slice(-24)) expect(await fixture.restored(at)).toEqual(fixture.source.dump(at))
  await expect(fixture.restored(versions[20])).rejects.toMatchObject({ code: 'NOT_FOUND' })
  expect(fixture.files().filter((path) => /\/log\/.*\.gz$/.test(path)).length).toBeLessThan(35)
  expect(fixture.files().filter((path) => path.endsWith('.end')).length).toBeLessThan(35)
  await fixture.backUp({ keep: 2 })
  expect((await list(fixture)).map(({ path }) => path)).toContain(plain.path)
  expect((await verify(fixture)).problems).toEqual([])
  expect(fixture.source.recorded.at(-2)).toBeGreaterThan(versions.at(-24)!)
})

it('keeps the log of the base that starts its window, while that manifest cannot be read', async () => {
  const fixture = new BackupFixture()
  const following = follow(fixture, { baseEveryMs: 1_000, keepMs: 700 })
  const at = (await count(fixture, 15)).at(-1)!
  const manifest = `${(await list(fixture))[0]!.path}/${MANIFEST}`
  await fixture.settle(fixture.host.files.rename(manifest, '/elsewhere'))
  await count(fixture, 10)
  await following.stop()
  expect(following.count('base')).toBe(2)
  await fixture.settle(fixture.host.files.rename('/elsewhere', manifest))
  expect(await fixture.restored(at)).toEqual(fixture.source.dump(at))
})

it('keeps its window through jumps of the clock, and moves it on afterwards', async () => {
  const fixture = new BackupFixture()
  const following = follow(fixture, { intervalMs: 10_000, baseEveryMs: 60_000, keepMs: 600_000 })
  const at = await fixture.pass(5_000).then(() => fixture.source.set({ 'k\0a': 'early' }))
  for (const years of [1, 2]) {
    await fixture.pass(70_000)
    fixture.source.clockOffsetMs = years * 365 * 86_400_000
  }
  await fixture.pass(70_000)
  expect(await fixture.restored(at)).toEqual(['k\0a=early'])
  await fixture.pass(400_000)
  await following.stop()
  await expect(fixture.restored(at)).rejects.toMatchObject({ code: 'NOT_FOUND' })
})

it('keeps the base and the log of an interrupted restore', async () => {
  const fixture = new BackupFixture()
  const following = follow(fixture, { baseEveryMs: 500, keepMs: 500 })
  const at = (await count(fixture, 8))[4]!
  const target = fixture.newStore()
  target.spans.resetHistory = () => Promise.reject(new Error('interrupted'))
  await expect(fixture.restore(target, { moment: { earliest: at, latest: at } })).rejects.toThrow('interrupted')
  await count(fixture, 40)
  await following.stop()
  expect([await fixture.restored(at), (await list(fixture)).length < following.count('base')]).toEqual([
    fixture.source.dump(at),
    true,
  ])
})

it('makes room in a full location before it writes', async () => {
  const fixture = new BackupFixture()
  let following = follow(fixture, { baseEveryMs: 300 })
  await count(fixture, 30)
  await following.stop()
  const full = fixture.files().length
  Object.defineProperty(fixture.host, 'freeBytes', { get: () => (fixture.files().length < full ? 2 ** 40 : 0) })
  following = follow(fixture, { keepMs: 300 })
  await count(fixture, 3)
  await following.stop()
  expect([following.count('gap'), await fixture.restored()]).toEqual([0, fixture.source.dump()])
})

it('names every file that is damaged or missing, and writes nothing', async () => {
  const fixture = new BackupFixture()
  fixture.source.boundaries = ['k\0b']
  fixture.source.set({ 'k\0a': '1', 'k\0b': '2' })
  await fixture.backUp().then(({ path }) => fixture.host.files.rename(path, '/elsewhere'))
  const following = follow(fixture)
  await count(fixture, 6)
  await following.stop()
  const { paths } = fixture.host
  for (const path of fixture.files().filter((path) => !path.endsWith('.end'))) {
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
      const { problems } = await fixture.settle(verifyBackups(fixture.host, location, {}))
      expect(problems.map((problem) => problem.path)).toEqual([named])
      const target = fixture.newStore()
      await expect(fixture.restore(target, {}, location), path).rejects.toMatchObject({
        code: 'CORRUPT',
        details: { files: [named] },
      })
      expect([target.items, target.configWrites]).toEqual([[], []])
    }
    paths.set(path, intact)
  }
})

it('can be listed, and copied later, while it runs', async () => {
  const fixture = new BackupFixture()
  const following = follow(fixture)
  const versions = await count(fixture, 6)
  const { paths } = fixture.host
  const listed = [...paths.keys()]
  await count(fixture, 6)
  await following.stop()
  for (const path of listed) paths.set(path.replace(LOCATION, '/copy'), paths.get(path) ?? null)
  expect((await fixture.settle(verifyBackups(fixture.host, '/copy', {}))).problems).toEqual([])
  expect(versions.map((version) => fixture.source.dump(version))).toContainEqual(
    await fixture.restored(undefined, '/copy'),
  )
})

it('begins anew if its log has a hole, and leaves the moments before the hole', async () => {
  const fixture = new BackupFixture()
  let following = follow(fixture)
  const versions = await count(fixture, 12)
  await following.stop()
  fixture.host.paths.delete(
    fixture
      .files()
      .filter((path) => path.includes('1of1'))
      .at(-2)!,
  )
  following = follow(fixture)
  await count(fixture, 3)
  await following.stop()
  expect([following.count('gap'), await fixture.restored()]).toEqual([1, fixture.source.dump()])
  expect(await fixture.restored(versions[3])).toEqual(fixture.source.dump(versions[3]))
  await expect(fixture.restored(versions[11])).rejects.toMatchObject({ code: 'CORRUPT' })
})

it.each(['once', 'for good'])('promises only what it has if a file operation fails %s', async (how) => {
  for (let failAt = 1, calls = 1; calls >= failAt - 1; failAt += how === 'once' ? 3 : 1) {
    const fixture = new BackupFixture()
    calls = 0
    fixture.host.onCall = () =>
      (++calls === failAt || (how !== 'once' && calls > failAt)) &&
      Promise.reject(new CordilleraError('CONFIG_INVALID'))
    const options = { baseEveryMs: 120, keepMs: 10 }
    const killed = follow(fixture, options)
    const versions = await count(fixture, 6)
    await killed.stop().catch(() => {})
    fixture.host.onCall = () => {}
    const following = follow(fixture)
    versions.push(...(await count(fixture, 3)))
    await following.stop()
    expect((await verify(fixture)).problems, `operation ${failAt}`).toEqual([])
    const [{ first }] = periodsOf(await list(fixture)) as [{ first: Version; last: Version }]
    for (const at of versions.filter((version) => version >= first))
      expect(await fixture.restored(at)).toEqual(fixture.source.dump(at))
  }
})

it('a quiet log grows every minute, so that a restart resumes within the watch history', async () => {
  const fixture = new BackupFixture()
  const following = follow(fixture, { intervalMs: 60_000 })
  await fixture.pass(65_000)
  expect(following.count('log')).toBe(2)
  await following.stop()
})
