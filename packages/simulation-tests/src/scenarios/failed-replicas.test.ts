import { followChanges } from '@cordillera/backup'
import { MemoryBackupHost } from '@cordillera/backup/testing'
import { BUG_ADVICE, type Finding, ignoreCoded } from '@cordillera/base'
import { SYSTEM_RANGE_ID } from '@cordillera/ranges'
import { StateStore } from '@cordillera/storage'
import { beforeEach, expect, test } from 'vitest'
import { dump, restoreElsewhere, storeOf } from '../testing/backups.js'
import { WatchFixture } from '../testing/watch-fixture.js'
import { PREFIX, put } from '../workloads/requests.js'

const release = { hasBug: true }

// The bug strikes halfway through an entry, when the replica's metadata has already changed.
beforeEach(() => {
  release.hasBug = true
  const { apply } = StateStore.prototype
  StateStore.prototype.apply = function (replica, index, term, writes, ...rest) {
    if (release.hasBug && [...writes].some(({ key }) => key.endsWith('poison'))) throw new TypeError('a planted\x1bbug')
    apply.call(this, replica, index, term, writes, ...rest)
  }
  return () => {
    StateStore.prototype.apply = apply
  }
})

async function restart(world: WatchFixture, { hasBug }: typeof release): Promise<void> {
  for (const machine of world.cluster.machines) machine.crash('power-lost')
  release.hasBug = hasBug
  world.cluster.startAll()
  await world.pass(8_000)
}

async function putPoison(world: WatchFixture): Promise<void> {
  // A sole replica must end the write without the help of a deadline.
  const timeoutMs = world.cluster.machines.length === 1 ? 3_600_000 : 5_000
  const written = put(world.node, `${PREFIX}4-poison`, 'x', world.cluster.clock.now() + timeoutMs, {})
  await expect(world.settle(written)).rejects.toMatchObject({ code: 'OUTCOME_UNKNOWN' })
}

async function findingsOf(world: WatchFixture): Promise<Finding[]> {
  const { findings } = await world.settle(world.node.doctor())
  return findings.filter(({ code }) => code !== 'PLACEMENT_OFF')
}

/** Checks that the bug is the only finding, and that a recovery is refused. */
async function expectStopped(world: WatchFixture, rangeId: number): Promise<void> {
  const cause = expect.stringContaining('"TypeError: a planted bug"')
  expect(await findingsOf(world)).toMatchObject([
    { code: 'REPLICA_FAILED', severity: 'critical', ranges: [rangeId], cause, next: BUG_ADVICE },
  ])
  await expect(world.settle(world.node.placement.recoverRange(rangeId, true))).rejects.toMatchObject({
    code: 'CONFLICT',
    message: expect.stringContaining('failed with an exception'),
  })
  expect(world.cluster.failures.filter((line) => !line.includes('replica-failed'))).toEqual([])
}

async function expectMended(world: WatchFixture, ...entries: string[]): Promise<void> {
  await restart(world, { hasBug: false })
  await world.put('1', 'afterwards')
  const stored = (await dump(world)).map((entry) => entry.slice(PREFIX.length).split('@')[0])
  expect(stored).toEqual(expect.arrayContaining(entries))
}

test.each([1, 4])('a release without the bug serves every key of a stopped range on %i nodes', async (nodes) => {
  const world = await WatchFixture.start({ nodes }, { placementEnabled: true, deadNodeAfterMs: 10_000 })
  const rangeId = world.rangeOf('1')
  await world.put('2', 'flushed')
  await world.pass(10_000)
  await world.put('3', 'only in the log')
  await putPoison(world)
  await expectStopped(world, rangeId)
  if (nodes === 1) await expect(dump(world)).rejects.toMatchObject({ code: 'INTERNAL' })

  // Another range fills many segments of the shared log, while repairs have time to act.
  for (let i = 0; i < 20; i++) await world.put('\xf0', 'x'.repeat(8_000)).then(() => world.pass(1_000))
  await restart(world, { hasBug: true })
  await expectStopped(world, rangeId)
  await world.put('\xf0', 'still served')
  expect(world.sum('ranges_unreachable')).toBe(nodes)

  await expectMended(world, '2=flushed', '3=only in the log', '4-poison=x', '\xf0=still served')
  expect(await findingsOf(world)).toEqual([])
})

test.each([1, 3])('a release without the bug revives the system range of %i nodes', async (nodes) => {
  const world = await WatchFixture.start({ nodes })
  await world.put('2', 'before')
  put(world.node, '\0poison', 'x', world.deadlineMs, {}).catch(ignoreCoded)
  await world.pass(8_000)
  for (const isRestarted of [false, true]) {
    if (isRestarted) await restart(world, { hasBug: true })
    if (nodes > 1) await expectStopped(world, SYSTEM_RANGE_ID)
    else expect(world.cluster.failures.splice(0).at(-1)).toMatch(/process-failed.*TypeError: a planted/)
  }
  await expectMended(world, '2=before')
})

test('a bug right after a split stops the store, and is not blamed on the disk', async () => {
  const world = await WatchFixture.start({ nodes: 1 })
  await world.put('2', 'before')
  await world.operate({ kind: 'split', rangeId: world.rangeOf('1'), key: `${PREFIX}5` })
  world.batch(['4-poison'], 'x').catch(ignoreCoded)
  await world.pass(10_000)
  expect(world.cluster.failures.join()).toMatch(/replica-failed.*a planted.*process-failed.*INTERNAL/)
  await expectMended(world, '2=before', '4-poison=x')
})

test('the release with the bug restores a moment before the entry that it cannot apply', async () => {
  const world = await WatchFixture.start()
  await world.put('2', 'in the base')
  const host = new MemoryBackupHost(world.cluster.clock)
  const stop = new AbortController()
  const options = { intervalMs: 1_000, baseEveryMs: 1e9, signal: stop.signal, onEvent() {} }
  const following = followChanges(host, storeOf(world, await world.connect()), '/b', options).catch(ignoreCoded)
  await world.pass(3_000)
  const moment = await world.put('3', 'in the log')
  const before = await dump(world)
  await world.pass(3_000)
  await putPoison(world)
  stop.abort()
  await world.settle(following)

  expect(before).toHaveLength(2)
  for (const at of [moment, undefined]) {
    const { world: restored } = await restoreElsewhere(host, 1, at)
    expect(await dump(restored)).toEqual(before)
    expect(restored.cluster.failures).toEqual([])
  }
})

test('one failed replica of three is a warning until it is replaced', async () => {
  const world = await WatchFixture.start()
  const leader = world.leaderOf('1')
  world.replicaOf(leader, '1')!.onFailed(new RangeError('a rare bug'))
  const [nodes, cause] = [[leader.node!.identity.nodeId], expect.stringContaining('RangeError: a rare bug')]
  expect(await findingsOf(world)).toMatchObject([{ code: 'REPLICA_FAILED', severity: 'warning', nodes, cause }])
  await world.until(() => world.sum('replicas_quarantined') === 0)
  expect(await findingsOf(world)).toEqual([])
})
