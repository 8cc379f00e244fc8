import { type Clock, type Key, keyAfter, promised, silentLogger, type Version } from '@cordillera/base'
import { ClusterClient, type CordilleraNode } from '@cordillera/node'
import {
  keyspacePrefix,
  type ScanEntry,
  type ScanPage,
  type ScanPlan,
  type ScanResult,
  type VersionedValue,
  type WriteGuard,
} from '@cordillera/ranges'
import type { TransactionHost } from '@cordillera/router'
import { ProcessClock, type VirtualCluster, VirtualTransport } from '@cordillera/simulator'

/** A key's value as text. An absent key has version 0 and the value null. */
export interface VersionedText {
  readonly version: Version
  readonly value: string | null
}

/** A node reads directly where it can, as an embedded database does. A client cannot. */
type Gateway = Pick<CordilleraNode, 'router'> & Partial<Pick<CordilleraNode, 'syncReader'>>

/** The timeout of the real `connect()`. */
const CONNECT_MS = 10_000
export const PREFIX = keyspacePrefix('default')

/** Scans the default keyspace at a fresh snapshot. */
export const FULL_SCAN = {
  start: PREFIX,
  end: `${PREFIX}\xff`,
  reverse: false,
  limit: 1_000,
  bytesMax: 1 << 20,
  values: true,
  at: 0,
}

/** Starts a `connect()` client on a host of its own. It dials `machines` first. */
export function connect(cluster: VirtualCluster, host: string, machines = cluster.machines, hostClock?: Clock) {
  const clock = new ProcessClock(hostClock ?? cluster.clock)
  const transport = new VirtualTransport({ host: cluster.network.host(host), clock })
  const addresses = machines.map(({ address }) => address)
  const platform = { clock, transport, random: cluster.fork(), logger: silentLogger }
  return ClusterClient.connect(addresses, CONNECT_MS, platform)
}

export function seenOf(found: VersionedValue | undefined): VersionedText {
  return { version: found?.version ?? 0, value: found === undefined ? null : Buffer.from(found.value).toString() }
}

export function get({ router, syncReader }: Gateway, key: Key, deadlineMs: number): Promise<VersionedText> {
  const direct = syncReader === undefined ? 'deferred' : syncReader.tryGet(key, 0)
  if (direct !== 'deferred') return Promise.resolve(seenOf(direct))
  return new Promise((resolve, reject) => {
    router.get(key, deadlineMs, (error, found) => (error ? reject(error) : resolve(seenOf(found))))
  })
}

/** Reads a forward scan to its end, at a fresh snapshot. */
export async function scanAll(gateway: Gateway, plan: ScanPlan, deadlineMs: number): Promise<ScanResult> {
  const snapshot = gateway.syncReader?.tryOpenSnapshot()
  if (snapshot === undefined) return gateway.router.scan(plan, deadlineMs)
  try {
    const entries: ScanEntry[] = []
    for (let { start } = plan; ; start = keyAfter(entries.at(-1)!.key)) {
      const page = await scanPage(gateway, { ...plan, start, at: snapshot.version }, deadlineMs)
      entries.push(...page.entries)
      if (!page.more) return { entries, more: false, at: snapshot.version }
    }
  } finally {
    snapshot.close()
  }
}

async function scanPage({ router, syncReader }: Gateway, plan: ScanPlan, deadlineMs: number): Promise<ScanPage> {
  const direct = await new Promise<ScanPage | undefined>((resolve) => syncReader!.scan(plan, false, resolve))
  return direct ?? router.scan(plan, deadlineMs)
}

export function put({ router }: Gateway, key: Key, value: string, deadlineMs: number, guard: WriteGuard) {
  return promised<Version>((done) => router.put(key, Buffer.from(value), deadlineMs, done, { guard }))
}

/** The workload adds `commit`, because it records the outcome. */
type Host = Omit<TransactionHost, 'commit'> & { count: NonNullable<TransactionHost['count']> }

/** Runs transactions on a node or a client. */
export function transactionHost(
  { router, snapshots, syncReader }: Gateway & Pick<CordilleraNode, 'snapshots'>,
  clock: Clock,
  deadlineMs: number,
): Host {
  return {
    now: () => clock.now(),
    backOff: async (tries, sinceMs) => clock.now() < deadlineMs && router.transactions.backOff(tries, sinceMs),
    newLockWaiter: () => router.lockQueues.newLockWaiter({ deadlineMs }),
    reserve: (plan) => router.reserver.reserve(plan, { deadlineMs }),
    get: (key, at) => {
      const direct = syncReader === undefined ? 'deferred' : syncReader.tryGet(key, at)
      return direct === 'deferred' ? router.getAt(key, at, deadlineMs) : Promise.resolve(direct)
    },
    scan: (plan) => router.scan(plan, deadlineMs),
    count: (plan) => router.count(plan, () => deadlineMs),
    openSnapshot: async () => {
      const direct = syncReader?.tryOpenSnapshot()
      if (direct !== undefined) return direct
      const version = await promised<Version>((done) => snapshots.openShared(deadlineMs, done))
      return { version, close: () => snapshots.close(version, false) }
    },
  }
}
