import { Buffer } from 'node:buffer'
import { crc32, gzipSync } from 'node:zlib'
import { ByteWriter, CordilleraError } from '@cordillera/base'
import { hashedKey } from '@cordillera/ranges'
import { describe, expect, it } from 'vitest'
import { verifyBackups } from './catalog.js'
import { bytesOf, type Row, writeRow } from './format.js'
import { spansOf } from './part.js'
import { BackupFixture, FakeMvccStore, LOCATION } from './testing/fake-mvcc-store.js'

const HASHED = hashedKey('k\x01', 'user:1')

async function backedUp(): Promise<BackupFixture> {
  const fixture = new BackupFixture()
  fixture.source.set({
    'k\0other': 'o',
    'k\0user:1': '1',
    'k\0user:2': '2',
    'k\0user:3': '3',
    [HASHED]: 's',
    'z\0user:1': 'z',
  })
  await fixture.backUp()
  return fixture
}

describe('a target with keys', () => {
  const part = { keyspace: 'k', prefix: 'user:' }
  const changed = async (): Promise<BackupFixture> => {
    const fixture = await backedUp()
    fixture.source.set({
      'k\0other': 'live',
      'k\0user:1': null,
      'k\0user:2': 'new',
      'k\0user:4': 'new',
      [HASHED]: null,
    })
    return fixture
  }

  it('is refused before anything is written', async () => {
    const fixture = await changed()
    const before = fixture.source.items.length
    await expect(fixture.restore(fixture.source, { part })).rejects.toMatchObject({ code: 'CONFLICT' })
    expect(await fixture.restore(fixture.source, { part, existing: 'replace', isDryRun: true })).toMatchObject({
      written: 3,
      deleted: 1,
      kept: 1,
    })
    expect([fixture.source.items.length, fixture.source.configWrites]).toEqual([before, []])
  })

  it('becomes exactly what it was with replace, but only within the part', async () => {
    const fixture = await changed()
    fixture.source.set({ 'k\0user:3': '3' }, fixture.source.now() + 1e9)
    expect(await fixture.restore(fixture.source, { part, existing: 'replace' })).toMatchObject({
      written: 4,
      deleted: 1,
      kept: 0,
      config: [],
    })
    expect(fixture.source.dump()).toEqual([
      'k\0other=live',
      'k\0user:1=1',
      'k\0user:2=2',
      'k\0user:3=3',
      `${HASHED}=s`,
      'z\0user:1=z',
    ])
    expect(await fixture.restore(fixture.source, { part, existing: 'replace' })).toMatchObject({ written: 0, kept: 4 })
  })

  it('keeps its keys with keep, even one that appears during the restore', async () => {
    const fixture = await changed()
    fixture.source.onCall = (name) => name === 'write' && fixture.source.set({ 'k\0user:1': 'just now' })
    expect(await fixture.restore(fixture.source, { part, existing: 'keep' })).toMatchObject({
      written: 1,
      deleted: 0,
      kept: 3,
    })
    expect(fixture.source.dump().slice(1, 6)).toEqual([
      'k\0user:1=just now',
      'k\0user:2=new',
      'k\0user:3=3',
      'k\0user:4=new',
      `${HASHED}=s`,
    ])
  })

  it('is not emptied by a mistyped part', async () => {
    const fixture = await changed()
    const [before, typo] = [fixture.source.dump(), { keyspace: 'm', prefix: '' }]
    for (const request of [{}, { existing: 'replace', toKeyspace: 'k' }] as const) {
      await expect(fixture.restore(fixture.source, { part: typo, ...request })).rejects.toMatchObject({
        code: 'NOT_FOUND',
      })
    }
    expect(fixture.source.dump()).toEqual(before)
    const added = { keyspace: 'k', prefix: 'user:4' }
    expect(await fixture.restore(fixture.source, { part: added, existing: 'replace' })).toMatchObject({ deleted: 1 })
  })

  it('loses nothing outside a backup that has only a part', async () => {
    const fixture = new BackupFixture()
    fixture.source.set({ 'k\0other': 'o', 'k\0user:1': '1' })
    await fixture.backUp({ part })
    expect(await fixture.restore(fixture.source, { existing: 'replace' })).toMatchObject({ deleted: 0, kept: 1 })
    await expect(fixture.restore(fixture.source, { part: { keyspace: 'z', prefix: '' } })).rejects.toMatchObject({
      code: 'NOT_FOUND',
    })
    await expect(fixture.restore(fixture.newStore(), { config: 'missing' })).rejects.toMatchObject({
      code: 'NOT_FOUND',
    })
    await fixture.backUp({ part: { keyspace: 'k', prefix: 'other' } })
    await expect(fixture.restore(fixture.newStore())).rejects.toMatchObject({
      code: 'NOT_FOUND',
      message: expect.stringMatching(/prefix "user:"/),
    })
  })
})

it('does not take the backup of another database that shares the location, unless it is named', async () => {
  const fixture = await backedUp()
  const [before, other] = [fixture.source.dump(), fixture.newStore()]
  other.set({ 'k\0a': 'of the other' })
  const { path } = await fixture.backUp({}, other)
  await expect(fixture.restore(fixture.source, { existing: 'replace' })).rejects.toMatchObject({ code: 'CONFLICT' })
  expect(fixture.source.dump()).toEqual(before)
  await fixture.restore(fixture.source, { existing: 'replace' }, path)
  expect(fixture.source.dump()).toEqual(other.dump())
})

it('lists the candidates instead of taking the newest backup of several databases', async () => {
  const fixture = new BackupFixture()
  fixture.source.set({ 'k\0a': '1' })
  await fixture.backUp()
  const [lost, next] = [await fixture.backUp(), fixture.newStore()]
  const empty = await fixture.backUp({}, next)
  const message = expect.stringContaining(
    `${lost.path} (cluster aaaaaaaa, entries: 1), ${empty.path} (cluster bbbbbbbb, entries: 0). Give one of these`,
  )
  for (const target of [next, new FakeMvccStore(fixture.clock, 'c')]) {
    await expect(fixture.restore(target)).rejects.toMatchObject({ code: 'CONFLICT', message })
    await fixture.restore(target, {}, lost.path)
    expect(target.dump()).toEqual(['k\0a=1'])
  }
})

it('needs no folder for a part that only one of the databases has saved', async () => {
  const [fixture, part] = [new BackupFixture(), { keyspace: 'k', prefix: '' }]
  const other = fixture.newStore()
  fixture.source.set({ 'k\0a': '1' })
  other.set({ 'z\0a': '2' })
  await fixture.backUp({ part })
  await fixture.backUp({ part: { keyspace: 'z', prefix: '' } }, other)
  expect(await fixture.restore(other, { part })).toMatchObject({ written: 1 })
  await fixture.backUp({}, other)
  await expect(fixture.restore(fixture.newStore())).rejects.toMatchObject({ code: 'CONFLICT' })
})

it('restores a lost cluster into a new one that has already saved itself, given the moment', async () => {
  const fixture = await backedUp()
  const [{ at }, next] = [await fixture.backUp(), fixture.newStore()]
  await fixture.backUp({}, next)
  await fixture.restore(next, { moment: { earliest: at, latest: at } })
  expect(next.dump()).toEqual(fixture.source.dump())
})

it('renames a keyspace, with its hashed keys', async () => {
  const fixture = await backedUp()
  const target = fixture.newStore()
  await fixture.restore(target, { part: { keyspace: 'k', prefix: 'user:1' }, toKeyspace: 'old' })
  expect(target.dump()).toEqual(['old\0user:1=1', `${hashedKey('old\x01', 'user:1')}=s`])
})

it('restores the odd keys and expiries that only a crafted client can write', async () => {
  const fixture = new BackupFixture()
  fixture.source.set({ 'k\x01': '' }, Number.MAX_SAFE_INTEGER)
  await fixture.backUp()
  expect(await fixture.restore(fixture.newStore())).toMatchObject({ written: 1 })
  fixture.source.set({ 'k\x01': null, 'k\x01gwrong bucket': '', 'no keyspace': '' })
  await fixture.backUp()
  expect(await fixture.restored()).toEqual(fixture.source.dump())
})

it('keeps each expiry, and leaves out the entries that have ended', async () => {
  const fixture = new BackupFixture()
  const now = fixture.source.now()
  fixture.source.set({ 'k\0soon': '' }, now + 1_000_000)
  fixture.source.set({ 'k\0later': '' }, now + 9_000_001)
  await fixture.backUp()
  await fixture.pass(2_000)
  const target = fixture.newStore()
  expect(await fixture.restore(target)).toMatchObject({ written: 1 })
  expect(target.dump()).toEqual([`k\0later=@${now + 9_000_001}`])
})

it('waits until versions rise, and refuses a clock that is far behind', async () => {
  const fixture = await backedUp()
  const [near, far] = [fixture.newStore(), fixture.newStore()]
  near.clockOffsetMs = -50_000
  far.clockOffsetMs = -70_000
  await expect(fixture.restore(far)).rejects.toMatchObject({
    code: 'CONFLICT',
    message: expect.stringMatching(/clock.*or set "ignoreClock"$/),
  })
  const { at } = await fixture.restore(near)
  expect(near.items[0]!.version).toBeGreaterThan(at)
  await fixture.restore(far, { ignoresClock: true })
  expect(far.dump()).toEqual(fixture.source.dump())
})

it('presplits wave by wave, writes the configuration last, and says how to go on after a failure', async () => {
  const fixture = new BackupFixture()
  fixture.source.boundaries = [...'bcde'].map((key) => `k\0${key}`)
  for (const key of 'abcde') fixture.source.set({ [`k\0${key}`]: key.repeat(100) })
  await fixture.backUp()
  const target = fixture.newStore()
  const limits = { rangeBytes: 150, rangesPerWave: 2 }
  target.onCall = (name) =>
    name === 'write' && target.items.length === 4 && Promise.reject(new CordilleraError('OUTCOME_UNKNOWN'))
  const remedy = expect.stringContaining('--existing replace')
  await expect(fixture.restore(target, { limits })).rejects.toMatchObject({
    code: 'OUTCOME_UNKNOWN',
    details: { written: 4, remedy },
  })
  expect([target.presplits, target.configWrites]).toEqual([
    [
      ['k\0b', 'k\0c'],
      ['k\0d', 'k\0e'],
    ],
    [],
  ])
  expect(target.resets, 'watches end although the restore failed').toEqual(spansOf(null))
  target.onCall = () => {}
  expect(await fixture.restore(target, { limits, existing: 'replace' })).toMatchObject({
    written: 1,
    kept: 4,
    config: ['settings'],
  })
  expect([target.dump(), target.configWrites]).toEqual([fixture.source.dump(), ['config of a']])
})

it('fails if it may not end the watches', async () => {
  const fixture = await backedUp()
  const target = fixture.newStore()
  target.spans.resetHistory = () => Promise.reject(new CordilleraError('PERMISSION_DENIED'))
  await expect(fixture.restore(target)).rejects.toMatchObject({ code: 'PERMISSION_DENIED' })
})

it('restores the moment that was asked for, or names those that it has', async () => {
  const fixture = new BackupFixture()
  fixture.source.set({ 'k\0a': 'first' })
  const first = await fixture.backUp()
  await fixture.pass(1_000)
  fixture.source.set({ 'k\0a': 'second' })
  await fixture.backUp()
  expect([await fixture.restored(), await fixture.restored(first.at)]).toEqual([['k\0a=second'], ['k\0a=first']])
  expect(await fixture.restored(undefined, first.path)).toEqual(['k\0a=first'])
  const message = expect.stringMatching(/can be restored: 2027-01-15T08:00:00.000Z, 2027-01-15T08:00:01/)
  await expect(fixture.restored(first.at + 5_000)).rejects.toMatchObject({ code: 'NOT_FOUND', message })
  await expect(fixture.restored(undefined, '/nowhere')).rejects.toMatchObject({ code: 'NOT_FOUND' })
})

describe('a crafted backup', () => {
  const row = (key: string, version = 5): Row => ({ key, version, value: Buffer.from('v') })

  /** Writes files with the right checksums, and expects that they change nothing. */
  async function problemOf(rows: readonly Row[] | Buffer, inChunk: object = {}, inManifest: object = {}) {
    const fixture = new BackupFixture()
    const writer = new ByteWriter()
    const list = Buffer.isBuffer(rows) ? [row('')] : rows
    for (const one of list) writeRow(writer, one)
    const bytes = Buffer.isBuffer(rows) ? rows : writer.view()
    const [file, sha256] = [gzipSync(bytes), await fixture.host.codec.sha256(bytes)]
    const sizes = {
      rowsBytes: bytes.length,
      entries: list.length,
      bytes: list.reduce((sum, one) => sum + bytesOf(one), 0),
    }
    const chunks = [{ start: 'k', end: 'l', sha256, crc32: crc32(file), ...sizes, ...inChunk }]
    const text = JSON.stringify({
      clusterId: 'a'.repeat(32),
      part: null,
      from: 9,
      to: 9,
      log: null,
      config: '',
      chunks,
      ...inManifest,
    })
    await fixture.host.files.makeFolder(LOCATION)
    fixture.host.paths.set(`${LOCATION}/${sha256}.gz`, file)
    fixture.host.paths.set(
      `${LOCATION}/manifest.json`,
      Buffer.from(`{"format":1,"crc32":${crc32(text)},"backup":${text}}\n`),
    )
    const target = fixture.newStore()
    const error = await fixture.restore(target).then(
      () => undefined,
      (failure) => failure,
    )
    const { problems } = await fixture.settle(verifyBackups(fixture.host, LOCATION, {}))
    if (error !== undefined)
      expect([error.code, error.details.files, target.items]).toEqual(['CORRUPT', [problems[0]!.path], []])
    return problems[0]?.detail
  }

  it('restores if nothing is wrong with it', async () => {
    expect(await problemOf([row('k\0a'), row(HASHED)])).toBeUndefined()
  })

  it.each<[string, Parameters<typeof problemOf>, RegExp]>([
    ['a path as the name of a chunk', [[row('k\0a')], { sha256: '../../etc/passwd' }], /sha256/],
    ['a path as the name of a log', [[row('k\0a')], {}, { log: '../../etc' }], /at log/],
    ['a system key', [[row('\0access')], { start: '' }], /malformed manifest/],
    ['a lock', [[row('cordillera.locks\0a')], { start: 'a' }], /malformed manifest/],
    ['a key outside its part', [[row('k\0a')], {}, { part: { keyspace: 'z', prefix: '' } }], /malformed manifest/],
    ['a key outside its chunk', [[row('k\0a'), row('z\0a')]], /out of order/],
    ['a repeated key', [[row('k\0a'), row('k\0a')]], /out of order/],
    ['a key that is too long', [[row('k\0a'), row(`k\0${'b'.repeat(5_000)}`)]], /length/],
    ['a version after its own', [[row('k\0a', 10)]], /not valid/],
    ['a value that is too large', [[{ ...row('k\0a'), value: Buffer.alloc(13 << 20) }]], /length/],
    ['a compression bomb', [Buffer.alloc(30 << 20), { rowsBytes: 100 }], /larger than/],
    ['a declared bomb', [Buffer.alloc(100), { rowsBytes: 2 ** 32 }], /rowsBytes/],
    ['millions of objects', [[], {}, { more: Array(800_000).fill([]) }], /too many items/],
  ])('is refused for %s', async (_, args, detail) => {
    expect(await problemOf(...args)).toMatch(detail)
  })
})
