import { Buffer } from 'node:buffer'
import { type BackupStore, createBackup, followChanges, restoreBackup } from '@cordillera/backup'
import { MemoryBackupHost } from '@cordillera/backup/testing'
import { ignoreCoded, isTransientOrUnknown, sleep } from '@cordillera/base'
import { hashedKey, SYSTEM_SPAN } from '@cordillera/ranges'
import { expect, it, vi } from 'vitest'
import { dump, FOR_LARGE_VALUES, RESTORE, restoreElsewhere, storeOf } from '../testing/backups.js'
import { WatchFixture } from '../testing/watch-fixture.js'
import { PREFIX } from '../workloads/requests.js'

const ACCOUNTS = [...'0123456789xyz'].map((name) => PREFIX + name)

it('a backup and a log restore exactly, through transfers, a large batch, a split, a move and kills', async () => {
  const world = await WatchFixture.start({ nodes: 4, ...FOR_LARGE_VALUES })
  const { clock, machines } = world.cluster
  const [reader, writer] = [storeOf(world, await world.connect()), storeOf(world, await world.connect())]
  // It reads one entry a second, so that every fault comes between two pages.
  const store: BackupStore = {
    ...reader,
    scan: (plan) => sleep(clock, 1_000).then(() => reader.scan({ ...plan, limit: 1 })),
  }
  const put = (key: string, value: unknown, ttlMs?: number) => ({ key, value: Buffer.from(`${value}`), ttlMs })
  const others = [put('other\0!sub!a', 1, 3_600_000), put(hashedKey('other\x01', 'a'), 2)]
  await world.settle(writer.restore([...ACCOUNTS.map((key) => put(key, 100)), ...others]))
  // This snapshot lets the test read the past.
  await world.settle(writer.openSnapshot())
  const host = new MemoryBackupHost(clock)
  const stop = new AbortController()
  let bases = 0
  const onEvent = ({ kind }: { kind: string }) => (bases += Number(kind === 'base'))
  const options = { intervalMs: 1_000, baseEveryMs: 1e9, signal: stop.signal, onEvent }
  const following = followChanges(host, store, '/b', options)
  const random = world.cluster.fork()
  const transfers = (async () => {
    for (let round = 1; !stop.signal.aborted; round++) {
      const from = random.below(ACCOUNTS.length)
      const balances = ACCOUNTS.map((key, i) =>
        put(key, i === from ? 100 - round : i === (from + 5) % 13 ? 100 + round : 100),
      )
      await writer.restore(balances).catch(ignoreCoded)
      await sleep(clock, 150)
    }
  })()
  await world.pass(500)
  const backup = createBackup(host, store, '/b', { part: null })
  let isBackedUp = false
  backup.then(() => (isBackedUp = true))
  await world.pass(300)
  const rangeId = world.rangeOf('1')
  await world.operate({ kind: 'split', rangeId, key: `${PREFIX}5` })
  const from = world.leaderOf('1').node!.identity.nodeId
  const to = machines.find((machine) => world.replicaOf(machine, '1') === undefined)!.node!.identity.nodeId
  await world.operate({ kind: 'change-replicas', rangeId, add: to, remove: from })
  const large = writer.restore([...'379z'].map((key) => put(`${PREFIX}${key}-large`, key.repeat(1_100_000))))
  for (const key of ['7', 'z']) {
    const victim = world.leaderOf(key)
    victim.crash('killed')
    await world.pass(2_000)
    victim.start()
    await world.until(() => world.cluster.isReady())
  }
  expect(isBackedUp, 'the faults came during the backup').toBe(false)
  await world.settle(large)
  const { at, path } = await world.settle(backup, 60_000)
  await world.until(() => bases > 0, 60_000)
  const touch = { step: 'touch', ttlMs: 7_200_000 } as const
  const touched = new Promise((done) => world.node.router.modify(others[0]!.key, touch, world.deadlineMs, done))
  expect(await world.settle(touched)).toBeUndefined()
  const later = await world.settle(writer.restore([put(`${PREFIX}last`, 'word')]))
  await world.pass(500)
  stop.abort()
  await world.settle(Promise.all([following, transfers]))
  expect(world.cluster.failures).toEqual([])
  expect(path).toContain(String(at))

  for (const [version, nodes] of [
    [at, 1],
    [later, 3],
  ] as const) {
    const restored = await dump((await restoreElsewhere(host, nodes, version)).world)
    expect(restored).toEqual(await dump(world, version))
    const balances = restored.flatMap((entry) => /^default\0.=(-?\d+)@/.exec(entry)?.[1] ?? [])
    expect(balances.reduce((sum, balance) => sum + Number(balance), 0)).toBe(1_300)
  }
})

it("a restore of another cluster's backup ends the watches of its keys, and one of its own does not", async () => {
  const [old, world] = [await WatchFixture.start({ nodes: 1 }), await WatchFixture.start({ seed: 9 })]
  const [oldHost, host] = [new MemoryBackupHost(old.cluster.clock), new MemoryBackupHost(world.cluster.clock)]
  const client = await world.connect()
  const store = storeOf(world, client)
  // This watch makes the new cluster record, so a version of the old one seems to be its own.
  const neighbour = await world.watch({ start: 'z' })
  const stop = new AbortController()
  const kinds: string[] = []
  const onEvent = ({ kind }: { kind: string }) => kinds.push(kind)
  const following = followChanges(host, store, '/f', {
    intervalMs: 1_000,
    baseEveryMs: 1e9,
    signal: stop.signal,
    onEvent,
  })
  await world.until(() => kinds.includes('base'))
  await old.pass(world.cluster.clock.now() + 1_000 - old.cluster.clock.now())
  await old.put('1a', 'saved')
  await old.settle(createBackup(oldHost, storeOf(old, await old.connect()), '/b', { part: null }))
  const since = await old.put('1b', 'lost')
  for (const [path, bytes] of oldHost.paths) host.paths.set(path, bytes)
  await world.pass(old.cluster.clock.now() + 2_000 - world.cluster.clock.now())
  // The restore writes no key of the second watch.
  const stale = [await world.watch({ since }), await world.watch({ since, start: '1b', end: '1c' }, client)]
  const request = { ...RESTORE, part: { keyspace: 'default', prefix: '1' } }
  await world.settle(restoreBackup(host, '/b', store, request))
  for (const watcher of stale) await expect(world.synced(watcher)).rejects.toMatchObject({ code: 'COMPACTED' })
  await expect(world.watch({ since })).rejects.toMatchObject({ code: 'COMPACTED' })
  await world.until(() => kinds.includes('gap') && kinds.lastIndexOf('base') > kinds.indexOf('gap'))
  await world.put('z', 'new')
  expect(await world.synced(neighbour)).toEqual(['put z=new'])

  const watcher = await world.watch()
  await world.settle(createBackup(host, store, '/own', { part: null }))
  await world.put('1b', 'late')
  await world.settle(restoreBackup(host, '/own', store, { ...request, existing: 'replace' }))
  expect(await world.synced(watcher)).toEqual(['put 1b=late', 'del 1b'])
  stop.abort()
  await world.settle(following)
  expect(world.cluster.failures).toEqual([])
})

it('a backup, a log and a restore pass over a node that is stopping', async () => {
  const world = await WatchFixture.start()
  await world.put('k', 'saved')
  const client = await world.connect()
  const stopping = world.cluster.machines[2]!.node!
  // It refuses new work from now on, but stays connected.
  await world.settle(stopping.drain(5_000))
  const refused = new Set<string>()
  /** A client asks the nodes in turn, so one of three calls at once goes to the stopping node. */
  const atEachNode =
    <Request, Reply>(name: string, call: (request: Request) => Promise<Reply>) =>
    async (request: Request): Promise<Reply> => {
      const replies = Promise.all([call(request), call(request), call(request)])
      replies.catch(() => refused.add(name))
      return (await replies)[0]
    }
  const { config } = client
  const store: BackupStore = {
    ...storeOf(world, client),
    config: {
      ...config,
      readConfig: atEachNode('read', config.readConfig),
      writeConfig: atEachNode('write', config.writeConfig),
      recordBackup: atEachNode('record', config.recordBackup),
    },
  }
  const scans = vi.spyOn(stopping.router, 'scan')
  const host = new MemoryBackupHost(world.cluster.clock)
  await world.settle(createBackup(host, store, '/b', { part: null }))
  expect(scans.mock.settledResults[0]).toMatchObject({ type: 'rejected', value: { code: 'CLOSED' } })

  const stop = new AbortController()
  const onEvent = ({ kind }: { kind: string }) => kind === 'base' && stop.abort()
  const options = { intervalMs: 1_000, baseEveryMs: 1e9, signal: stop.signal, onEvent }
  await world.settle(followChanges(host, store, '/f', options))

  await world.put('k', 'wrong')
  const request = { ...RESTORE, existing: 'replace', config: 'replace' } as const
  expect(await world.settle(restoreBackup(host, '/b', store, request))).toMatchObject({ written: 1 })
  expect([...refused, ...world.cluster.failures]).toEqual([])
})

it('a call that finds only stopping nodes reports an outage, and ends when its client closes', async () => {
  const world = await WatchFixture.start({ nodes: 1 })
  const client = await world.connect()
  await world.settle(world.node.drain(5_000))
  const { clock } = world.cluster
  const failure = async (): Promise<{ error: unknown; ms: number }> => {
    const startMs = clock.now()
    const error = await client.config.recordBackup(1).catch((error) => error)
    return { error, ms: clock.now() - startMs }
  }
  const patient = await world.settle(failure())
  expect(patient.error).toMatchObject({ code: 'UNAVAILABLE' })
  const [closed] = await world.settle(Promise.all([failure(), client.close()]))
  expect(closed.error).toSatisfy(isTransientOrUnknown)
  expect(closed.ms).toBeLessThan(patient.ms / 2)
})

it('a backup that garbage collection overtakes fails, and leaves nothing', async () => {
  const world = await WatchFixture.start({ nodes: 1 })
  await world.settle(world.batch([...'123456'], 'old'))
  const host = new MemoryBackupHost(world.cluster.clock)
  const store = storeOf(world, await world.connect())
  // The oracle forgets the snapshot of a process that it no longer hears.
  const forgotten = async () => {
    const { version, close } = await store.openSnapshot()
    close()
    return { version, close: () => {} }
  }
  const pausing = {
    ...store,
    openSnapshot: forgotten,
    scan: (plan) => sleep(host.clock, 20_000).then(() => store.scan(plan)),
  } satisfies BackupStore
  const backup = createBackup(host, pausing, '/b', { part: { keyspace: 'default', prefix: '' } })
  backup.catch(() => {})
  for (let i = 0; i < 10; i++) await world.pass(1_000).then(() => world.put('6', 'new'))
  await expect(world.settle(backup)).rejects.toMatchObject({ code: 'SNAPSHOT_EXPIRED' })
  expect([...host.paths.keys()]).toEqual(['/b'])
})

it('carries settings and users, merges nothing, and tells every node when it was taken', async () => {
  const world = await WatchFixture.start({}, { watchHistoryMs: 3_600_000 })
  await world.settle(
    world.node.access.change({ action: 'grant', role: 'r', access: 'read', keyspace: 'k', prefix: '\xe9' }),
  )
  await world.settle(world.node.access.change({ action: 'set-user', user: 'ada', roles: ['r'] }))
  const host = new MemoryBackupHost(world.cluster.clock)
  expect(await world.settle(world.node.doctor())).not.toHaveProperty('lastBackupAt')
  const { at } = await world.settle(createBackup(host, storeOf(world, await world.connect()), '/b', { part: null }))
  const atMs = Math.floor(at / 1_000)
  expect(world.sum('last_backup_timestamp_seconds')).toBeCloseTo((3 * atMs) / 1_000)
  const lastBackupAt = new Date(atMs).toISOString()
  expect(await world.settle(world.node.cluster())).toMatchObject({
    lastBackupAt,
    findings: [{ code: 'PLACEMENT_OFF' }],
  })
  const { clock } = world.cluster.machines[0]!
  const late = vi.spyOn(clock, 'wallMs').mockReturnValue(atMs + 27 * 3_600_000)
  const finding = expect.objectContaining({ code: 'BACKUP_OLD', title: 'The last backup is 27 h old' })
  expect(await world.settle(world.node.doctor())).toMatchObject({
    lastBackupAt,
    findings: expect.arrayContaining([finding]),
  })
  late.mockRestore()

  // The new cluster has changed a setting, so it keeps them all.
  const { world: next, store, result, host: nextHost } = await restoreElsewhere(host, 1)
  expect(result.config).toEqual(['role r', 'user ada'])
  expect(await next.settle(next.node.access.read())).toEqual(await world.settle(world.node.access.read()))
  const again = (config: 'missing' | 'replace') =>
    next.settle(restoreBackup(nextHost, '/b', store, { ...RESTORE, config }))
  expect((await again('missing')).config).toEqual([])
  expect((await again('replace')).config).toEqual(['settings', 'role r', 'user ada'])
  expect(await next.settle(next.node.placement.settings())).toMatchObject({ watchHistoryMs: 3_600_000 })

  // A restore neither brings a pause along nor ends one, and a pause is no change of settings.
  const config = JSON.stringify({ settings: { replicas: 5, rebalancePausedUntilMs: 7 }, access: null, keyspaces: [] })
  const restored = async (config: string, replaces: boolean) => {
    await next.settle(store.config.writeConfig({ config, replaces, isDryRun: false }))
    return next.settle(next.node.placement.settings())
  }
  expect(await restored(config, true)).toMatchObject({ replicas: 5, rebalancePausedUntilMs: 0 })
  await restored('{"settings":null,"access":null,"keyspaces":[]}', true)
  await next.settle(next.node.placement.setSettings({ rebalancePausedUntilMs: 9 }))
  expect(await restored(config, false)).toMatchObject({ replicas: 5, rebalancePausedUntilMs: 9 })

  const valid = { settings: null, access: null, keyspaces: [] }
  const admin = { users: [], roles: [{ name: 'admin', grants: [] }] }
  for (const crafted of [
    { settings: { replicas: 0 } },
    { access: admin },
    { access: 1 },
    { keyspaces: ['../\0oracle'] },
  ]) {
    const write = { config: JSON.stringify({ ...valid, ...crafted }), replaces: true, isDryRun: false }
    await expect(next.settle(store.config.writeConfig(write))).rejects.toMatchObject({ code: 'CORRUPT' })
  }
})

it('a log restores the users of each moment, also between two of its files', async () => {
  const world = await WatchFixture.start({ nodes: 1 })
  const [host, stop, kinds] = [new MemoryBackupHost(world.cluster.clock), new AbortController(), new Set<string>()]
  const options = { intervalMs: 30_000, baseEveryMs: 1e9, signal: stop.signal }
  const { access } = world.node
  await world.settle(access.change({ action: 'set-user', user: 'former', roles: ['admin'] }))
  const store = storeOf(world, await world.connect())
  const following = followChanges(host, store, '/b', { ...options, onEvent: ({ kind }) => kinds.add(kind) })
  await world.until(() => kinds.has('base'))
  const before = await world.put('k', 'before')
  await world.settle(access.change({ action: 'remove-user', user: 'former' }))
  const after = await world.put('k', 'after')
  await world.settle(access.change({ action: 'set-user', user: 'next', roles: ['admin'] }))
  // Only the snapshot of `follow` keeps the earlier users for this long.
  for (let i = 0; i < 20; i++) await world.pass(1_000).then(() => world.put('k', 'later'))
  stop.abort()
  await world.settle(following)
  for (const [at, config] of [
    [before, ['user former']],
    [after, []],
    [undefined, ['user next']],
  ] as const) {
    const { result } = await restoreElsewhere(host, 1, at)
    expect([result.config, result.configAt]).toEqual([config, undefined])
  }
})

it.each([
  ['time', undefined],
  ['space', 'default'],
])('doctor reports a stopped follow before the history runs out of %s', async (limit, keyspace) => {
  const world = await WatchFixture.start({}, { watchHistoryMs: 60_000, watchHistoryBytesMax: 200_000 })
  const [host, store] = [new MemoryBackupHost(world.cluster.clock), storeOf(world, await world.connect())]
  const findings = async () =>
    (await world.settle(world.node.doctor())).findings.filter(({ code }) => code === 'FOLLOW_BEHIND')
  const kinds = new Set<string>()
  const followFor = async (ms: number): Promise<void> => {
    const stop = new AbortController()
    const options = { keyspace, intervalMs: 1_000, baseEveryMs: 1e9, signal: stop.signal }
    const ended = followChanges(host, store, '/b', { ...options, onEvent: ({ kind }) => kinds.add(kind) })
    await world.pass(ms)
    expect(await findings()).toEqual([])
    stop.abort()
    await world.settle(ended)
  }
  await world.put('k', 'v')
  await followFor(40_000)
  if (limit === 'time') await world.pass(32_000)
  else for (let i = 0; i < 12; i++) await world.put('k', 'v'.repeat(10_000))
  // A plain backup does not close a gap in the log.
  await world.settle(createBackup(host, store, '/other', { part: null }))
  expect(await findings()).toMatchObject([{ cause: expect.stringContaining('has yet to save') }])
  expect(world.node.metrics().follow_lag_ratio).toBeGreaterThan(0.5)
  await followFor(10_000)
  expect(kinds).not.toContain('gap')
  world.cluster.machines[0]!.clock.jump(25 * 3_600_000)
  expect(world.node.metrics().follow_lag_ratio).toBe(0)
})

it('all scans of a backup and a scrub run in the background, and so past the row cache', async () => {
  const world = await WatchFixture.start({ nodes: 3 })
  const client = storeOf(world, await world.connect())
  await world.settle(client.restore(ACCOUNTS.map((key) => ({ key, value: Buffer.from('1') }))))
  // With this many parts, the backup first looks for the empty ones.
  const store: BackupStore = {
    ...client,
    splitByRange: ({ start, end }) => {
      const starts = [start, ...ACCOUNTS.filter((key) => start < key && (end === null || key < end))]
      return starts.map((first, i) => ({ start: first, end: starts[i + 1] ?? end }))
    },
  }
  const spies = world.cluster.machines.map(({ replicas }) => vi.spyOn(replicas[0]!.shared.stateStore, 'readPage'))
  // The cluster's own reads have no snapshot.
  const scans = () => spies.flatMap(({ mock }) => mock.calls.map(([plan]) => plan)).filter(({ at }) => at > 0)

  await world.settle(createBackup(new MemoryBackupHost(world.cluster.clock), store, '/b', { part: null }))
  const kinds = scans().map(({ start, values }) => (start < SYSTEM_SPAN.end ? 'config' : values ? 'copy' : 'search'))
  expect(new Set(kinds)).toEqual(new Set(['config', 'search', 'copy']))
  await world.settle(world.node.operations.scrubber.compare(world.rangeOf('1')))
  expect(scans().length).toBeGreaterThanOrEqual(kinds.length + 3)
  expect(scans().filter(({ isBackground }) => !isBackground)).toEqual([])
})
