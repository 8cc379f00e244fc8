import { execFileSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import {
  existsSync,
  readdirSync,
  renameSync,
  rmSync,
  statSync,
  symlinkSync,
  truncateSync,
  writeFileSync,
} from 'node:fs'
import { dirname, join } from 'node:path'
import { Readable } from 'node:stream'
import { expect, it, onTestFinished, vi } from 'vitest'
import { type CommandIo, outputOf } from '../../cli/command-context.js'
import { progressLines } from '../../cli/output/progress-lines.js'
import { runProgram } from '../../cli/program.js'
import { open, restore } from '../../index.js'
import { scratchPath } from '../../testing/scratch-path.js'

function opened(path = scratchPath(), options = {}) {
  const db = open(path, options)
  onTestFinished(() => db.close())
  return db
}

async function cli(line: string, answer?: string) {
  const printed = { out: '', err: '' }
  const stream = (name: 'out' | 'err') => (text: unknown) => {
    printed[name] += text
  }
  const io = {
    environment: {},
    stdin: Readable.from([answer ?? '']),
    isTerminal: answer !== undefined,
    out: stream('out'),
    err: stream('err'),
  }
  return { status: await runProgram(['backup', ...line.split(' ')], io as unknown as CommandIo), ...printed }
}

it('restores keyspaces, sublevels, binary keys and expiries into a new directory', async () => {
  const [db, backups, target] = [opened(), scratchPath('backups'), scratchPath()]
  await opened(db.location, { keyspace: 'empty' }).open()
  await opened(db.location, { keyspace: 'other' }).put('', '')
  await db.sublevel('users').put('ada', 'é', { ttl: 3_600_000 })
  await db.put(Buffer.from([0xff, 0, 0xff]), randomBytes(100_000), { keyEncoding: 'buffer', valueEncoding: 'buffer' })
  const info = await db.backup(backups)
  expect(info).toMatchObject({ entries: 3, bytes: 100_015 })
  const modes = new Set(readdirSync(info.path).map((name) => statSync(join(info.path, name)).mode & 0o777))
  if (process.platform !== 'win32') expect([...modes]).toEqual([0o600])
  expect((await db.backup(backups)).writtenBytes).toBeLessThan(2_000)

  expect(await restore(backups, target, { at: info.time, dryRun: true })).toMatchObject({ written: 3 })
  expect(await restore(backups, target, { at: info.time.getTime(), dryRun: true })).toMatchObject({ at: info.at })
  expect(readdirSync(dirname(target))).toEqual([])
  const config = ['keyspace default', 'keyspace empty', 'keyspace other']
  expect(await restore(backups, target, { at: info.time })).toEqual({
    at: info.at,
    written: 3,
    deleted: 0,
    kept: 0,
    config,
  })
  const HEX = { keyEncoding: 'hex', valueEncoding: 'hex' }
  const expected = (await db.entries(HEX).all()).map((entry) => ({
    ...entry,
    version: expect.toSatisfy((version) => version > info.at),
  }))
  expect(await opened(target).entries(HEX).all()).toEqual(expected)
  await opened(target, { keyspace: 'empty', createIfMissing: false }).open()
  expect(await opened(target, { keyspace: 'other' }).get('')).toBe('')
})

it('takes no part that is undefined for everything', async () => {
  const [db, backups] = [opened(), scratchPath('backups')]
  await db.put('deleted', '')
  await db.backup(backups)
  await db.clear()
  const refusal = { code: 'BAD_REQUEST', message: expect.stringContaining('is undefined') }
  const parts: object[] = [{ prefix: undefined }, { keyspace: undefined }]
  for (const part of parts) await expect(db.backup(backups, part)).rejects.toMatchObject(refusal)
  for (const part of [...parts, { keyspace: 'default', toKeyspace: undefined }]) {
    for (const existing of ['refuse', 'keep', 'replace'] as const)
      await expect(restore(backups, db, { ...part, existing })).rejects.toMatchObject(refusal)
  }
  const warning = { code: 'BAD_REQUEST', message: expect.stringContaining('could delete too much') }
  for (const part of parts) {
    await expect(db.backup(backups, { ...part, keep: 1 })).rejects.toMatchObject(warning)
    await expect(restore(backups, db, { ...part, existing: 'replace' })).rejects.toMatchObject(warning)
  }
  expect([await db.has('deleted'), readdirSync(backups).length]).toEqual([false, 1])
})

it('restores a sublevel into an open database, where a mirror sees it', async () => {
  const [db, backups] = [opened(scratchPath(), { keyspace: 'app' }), scratchPath('backups')]
  const users = db.sublevel('users')
  await Promise.all([users.put('ada', '1'), db.put('other', 'old')])
  await db.backup(backups)
  await db.clear()
  const mirror = await db.mirror()
  expect(await restore(backups, db, { prefix: users.prefix })).toMatchObject({ written: 1, config: [] })
  await mirror.sync()
  expect([...mirror]).toEqual([['!users!ada', '1']])
})

it('is aborted by close(), and cleans up', async () => {
  const [db, backups] = [opened(), scratchPath('backups')]
  await db.put('a', 'x'.repeat(1_000))
  let closed: Promise<void> | undefined
  const onProgress = (): void => {
    closed ??= db.close()
  }
  await expect(db.backup(backups, { bytesPerSecMax: 1, onProgress })).rejects.toMatchObject({ code: 'LEVEL_ABORTED' })
  await closed
  expect(readdirSync(backups)).toEqual([])
  await expect(db.backup(backups)).rejects.toMatchObject({ code: 'LEVEL_DATABASE_NOT_OPEN' })
})

it('refuses bad options and places', async () => {
  const [db, backups] = [opened(), scratchPath('backups')]
  const bad = [
    { keep: 0 },
    { keep: '7' },
    { kep: 1 },
    { prefix: 1 },
    { prefix: null },
    { prefix: '' },
    { prefix: new Uint8Array() },
    { keyspace: 'a b' },
    { keyspace: 'cordillera.locks' },
  ]
  for (const options of [
    ...bad,
    { bytesPerSecMax: 0 },
    { bytesPerSecMax: Number.NaN },
    { signal: 1 },
    { onProgress: 1 },
  ]) {
    await expect(db.backup(backups, options as never), JSON.stringify(options)).rejects.toMatchObject({
      code: 'BAD_REQUEST',
    })
  }
  for (const options of [
    { at: '2026' },
    { at: new Date('') },
    { existing: 'merge' },
    { toKeyspace: 'a' },
    { dryRun: 1 },
    { config: true },
  ]) {
    await expect(restore(backups, db, options as never), JSON.stringify(options)).rejects.toMatchObject({
      code: 'BAD_REQUEST',
    })
  }
  await expect(restore(backups, db.sublevel('a') as never)).rejects.toMatchObject({ code: 'BAD_REQUEST' })
  await expect(restore(backups, db)).rejects.toMatchObject({ code: 'NOT_FOUND' })
  await expect(db.transaction((tx: typeof db) => tx.backup(backups))).rejects.toMatchObject({
    code: 'LEVEL_NOT_SUPPORTED',
  })
  expect(existsSync(backups)).toBe(false)
  const [file, link] = [scratchPath('file'), scratchPath('link')]
  writeFileSync(file, '')
  symlinkSync(db.location, link, 'junction')
  for (const location of [db.location, join(link, 'a/b'), file, (await db.backup(backups)).path]) {
    await expect(db.backup(location), location).rejects.toMatchObject({ code: 'CONFIG_INVALID' })
  }
})

it('does not read a link, a pipe or a huge file in the place of a chunk', async ({ skip }) => {
  skip(process.platform === 'win32', 'Windows has no mkfifo, and its links need a privilege')
  const [db, backups, target] = [opened(), scratchPath('backups'), scratchPath()]
  await db.put('a', '1')
  const { path } = await db.backup(backups)
  const chunk = join(path, readdirSync(path).find((name) => name.endsWith('.gz'))!)
  renameSync(chunk, `${chunk}.moved`)
  const huge = (): void => {
    writeFileSync(chunk, '')
    truncateSync(chunk, 2 ** 33)
  }
  for (const craft of [() => symlinkSync(`${chunk}.moved`, chunk), () => execFileSync('mkfifo', [chunk]), huge]) {
    craft()
    await expect(restore(backups, target)).rejects.toMatchObject({ code: 'CORRUPT', details: { files: [chunk] } })
    expect(await cli(`verify ${backups}`)).toMatchObject({ status: 1, out: expect.stringContaining(chunk) })
    rmSync(chunk)
  }
  symlinkSync(`${chunk}.moved`, chunk)
  await expect(restore(backups, target)).rejects.toThrow('it is a symbolic link')
  expect(readdirSync(dirname(target))).toEqual([])
})

it('the commands create, list and restore, and ask before they replace', async () => {
  const [db, backups, missing] = [opened(), scratchPath('backups'), scratchPath()]
  const failure = (code: string) => ({ status: 1, err: expect.stringContaining(`cordillera: ${code}: `) })
  await db.put('a', 'old')
  expect(await cli(`create ${backups} --data ${missing}`)).toMatchObject(failure('NOT_FOUND'))
  expect(existsSync(missing)).toBe(false)
  const data = `${backups} --data ${db.location}`
  for (const line of [
    `create ${backups}`,
    `create ${data} --connect a:1`,
    `follow ${data} --keep 7`,
    `restore ${data} --at 2026-12-22T03:09`,
  ]) {
    expect(await cli(line), line).toMatchObject(failure('CONFIG_INVALID'))
  }
  const { time } = JSON.parse((await cli(`create ${data} --json --bytes-per-sec-max 5MiB`)).out)
  expect(JSON.parse((await cli(`ls ${backups} --json`)).out)).toMatchObject({
    backups: [{ kind: 'backup', time, entries: 1 }],
    gaps: [],
  })
  await db.put('a', 'new')
  expect(await cli(`restore ${data}`)).toMatchObject({
    status: 1,
    err: expect.stringMatching(/CONFLICT: .*--existing/),
  })
  for (const answer of [undefined, '', 'no\n']) {
    expect(await cli(`restore ${data} --existing replace`, answer)).toMatchObject(failure('CONFIG_INVALID'))
  }
  expect(await cli(`restore ${data} --existing REPLACE`)).toMatchObject({ err: expect.stringContaining('add --yes') })
  for (const at of [Date.parse(time), time.replace('Z', '000+0000')]) {
    expect(await cli(`restore ${data} --existing Keep --dry-run --at ${at}`)).toMatchObject({ status: 0 })
  }
  expect(await db.get('a')).toBe('new')
  expect(await cli(`restore ${data} --existing replace --at ${time}`, 'yes\n')).toMatchObject({
    status: 0,
    out: expect.stringContaining('1 entry written'),
  })
  expect(await db.get('a')).toBe('old')
})

it('shows progress with a rate and the time left', () => {
  const lines: string[] = []
  let nowMs = 0
  const io = { err: (text: string) => void lines.push(text) } as CommandIo
  const show = progressLines(outputOf(io, false), 'restoring', () => nowMs)
  for (; nowMs <= 1_500; nowMs += 500) show({ entries: nowMs, bytes: (nowMs * 2 ** 20) / 500, totalBytes: 62 << 20 })
  expect(lines).toEqual(['restoring: 1000 entries, 2 MiB, 2 MiB/s, about 30 s left\n'])
})

it('restores counters and touched entries, but no locks, and tokens go on rising', async () => {
  const [db, backups, target] = [opened(), scratchPath('backups'), scratchPath()]
  const { token } = await db.session().lock('job')
  await db.add('n', 41, { ttl: 60_000 })
  await db.touch('n', 3_600_000)
  await db.backup(backups)
  await restore(backups, target)
  const copy = opened(target)
  expect((await copy.getEntry('n'))?.expiresAt).toBe((await db.getEntry('n'))?.expiresAt)
  expect(await copy.add('n')).toBe(42)
  expect((await copy.session().lock('job', { wait: 0 })).token).toBeGreaterThan(token)
})

it('create and a dry run change nothing in a closed directory', async () => {
  const [db, backups] = [opened(), scratchPath('backups')]
  await db.put('k', 'v')
  await db.close()
  const stamps = () =>
    ['', ...readdirSync(db.location, { recursive: true })].map((name) => [
      name,
      statSync(join(db.location, `${name}`)).mtimeMs,
    ])
  const before = stamps()
  expect(await cli(`create ${backups} --data ${db.location}`)).toMatchObject({ status: 0 })
  expect(await restore(backups, db.location, { dryRun: true, existing: 'replace' })).toMatchObject({ kept: 1 })
  expect(stamps()).toEqual(before)
})

it.each(['starts', 'stops'])(
  'create finishes if the application %s meanwhile',
  async (what) => {
    const [db, backups] = [opened(), scratchPath('backups')]
    await db.batch(Array.from({ length: 200 }, (_, i) => ({ type: 'put', key: `${i}`, value: 'v'.repeat(300) })))
    if (what === 'starts') await db.close()
    const created = cli(`create ${backups} --data ${db.location} --bytes-per-sec-max 40000 --json`)
    await vi.waitFor(() => expect(readdirSync(backups)).toHaveLength(1), 20_000)
    await (what === 'starts' ? db.open() : db.close())
    const { status, out, err } = await created
    expect([status, out], err).toEqual([0, expect.stringContaining('"entries":200')])
    expect(readdirSync(backups)).toHaveLength(1)
  },
  60_000,
)

it.each(['cordillera.etcd', 'cordillera.etcd-meta'])('lets no native write into %s', async (keyspace) => {
  const db = opened(scratchPath(), { keyspace })
  const writes = [
    () => db.put('a', '1'),
    () => db.del('a'),
    () => db.batch([{ type: 'put', key: 'a', value: '1' }]),
    () => db.add('a', 1),
    () => db.transaction((tx) => tx.put('a', '1')),
    () => db.session().put('a', '1'),
    () => restore(scratchPath(), db, { keyspace: 'default', toKeyspace: keyspace }),
  ]
  for (const write of writes)
    await expect(write()).rejects.toMatchObject({ code: 'BAD_REQUEST', message: expect.stringContaining('etcd') })
})
