import { Buffer } from 'node:buffer'
import { crc32 } from 'node:zlib'
import { type BackupStore, restoreBackup } from '@cordillera/backup'
import { MemoryBackupHost } from '@cordillera/backup/testing'
import type { Version } from '@cordillera/base'
import type { ClusterClient } from '@cordillera/node'
import { guardedBy, type Mutation } from '@cordillera/ranges'
import { WatchFixture } from './watch-fixture.js'

export const FOR_LARGE_VALUES = { segmentBytes: 4 << 20, limits: { stateFlushBytes: 2 << 20 } }
export const RESTORE = { part: null, existing: 'refuse', isDryRun: false } as const

export function storeOf(world: WatchFixture, { router, snapshots, spans, config }: ClusterClient): BackupStore {
  const toMutation = ({ key, value, ...guard }: Parameters<BackupStore['restore']>[0][number]): Mutation =>
    value === undefined ? { kind: 'delete', key } : { kind: 'put', key, value, ...guardedBy(guard) }
  return {
    isStandalone: false,
    config,
    spans: {
      approximateBytes: (span) => spans.approximateBytes(span, world.deadlineMs),
      presplit: (keys) => spans.presplit(keys),
      resetHistory: (span, before) => spans.resetHistory(span, before, world.deadlineMs),
    },
    splitByRange: (span) => [span],
    scan: (plan) => router.scan(plan, world.deadlineMs),
    restore: (operations) => router.transactions.write(operations.map(toMutation), world.deadlineMs),
    watch: (plan) => router.watch(plan),
    openSnapshot: () =>
      new Promise((resolve, reject) =>
        snapshots.open(0, world.deadlineMs, (error, version) =>
          error ? reject(error) : resolve({ version, close: () => snapshots.close(version, false) }),
        ),
      ),
  }
}

export async function dump(world: WatchFixture, at: Version = 0): Promise<string[]> {
  const plan = { start: '\x01', end: null, reverse: false, limit: 100_000, bytesMax: 1 << 24, values: true, at }
  const { entries } = await world.settle(world.node.router.scan(plan, world.deadlineMs))
  return entries.map(
    ({ key, value, expiresAt }) => `${key}=${value.length > 100 ? crc32(value) : Buffer.from(value)}@${expiresAt}`,
  )
}

/** Restores into a new cluster of another size, whose clock has passed that of the old one. */
export async function restoreElsewhere(from: MemoryBackupHost, nodes: number, at?: Version) {
  const world = await WatchFixture.start({ nodes, seed: 9, ...FOR_LARGE_VALUES })
  await world.pass(Math.max(0, from.clock.now() - world.cluster.clock.now()))
  const host = new MemoryBackupHost(world.cluster.clock)
  for (const [path, bytes] of from.paths) host.paths.set(path, bytes)
  const store = storeOf(world, await world.connect())
  const moment = at === undefined ? undefined : { earliest: at, latest: at }
  return {
    world,
    host,
    store,
    result: await world.settle(restoreBackup(host, '/b', store, { ...RESTORE, moment }), 90_000),
  }
}
