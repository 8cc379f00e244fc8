import { randomUUID } from 'node:crypto'
import type { RangesPage, ReplicasBody, TransferLeaderBody } from '@cordillera/api'
import { oneOf } from '@cordillera/simulator'
import type { TimeToLive } from 'cordillera'
import type { NodeProcess } from '../local-cluster.ts'
import { PREFIXES } from './ageing-checker.ts'
import { type OperatorAnswer, type SoakCluster, until } from './cluster.ts'
import { TTL_MS } from './history-checker.ts'
import { paddingOf, snapshotOf, versionOf, WAIT, type Workload, type World } from './workloads.ts'

/**
 * Each workload writes one batch a second. If its dead entries stayed, they would take about
 * 170 MiB in 20 minutes, which is more than `flatness.ts` lets the disk grow.
 */
const BATCH = 50
const VALUE_BYTES = 3_000
const STEADY = { isSteady: true, everyMs: 1_000 }
const RENEWALS = 5
const RETAINED_BATCHES = 10

/** These scans find few entries or none, but must pass all the dead keys that are still stored. */
const PROBES = {
  'queue scan': { prefix: PREFIXES.queue, limit: 1 },
  'cache scan': { prefix: PREFIXES.cache },
  'series scan': { prefix: PREFIXES.series, limit: 1 },
}
/** Nothing writes this span, which follows the others in their range. */
const CONTROL = { prefix: 'w-unused-', limit: 1 }
const PROBE_REPEATS = 20

/** Workloads as in `workloads.ts`. They keep writing new keys, but their live data stays small. */
export function ageingWorkloads({ history, dbs, random, onViolation }: World): Record<string, Workload> {
  const anyDb = () => oneOf(random, dbs)
  const { ageing } = history
  let lastNumber = 0
  const ascendingKeys = (prefix: string) =>
    Array.from({ length: BATCH }, () => prefix + `${++lastNumber}`.padStart(10, '0'))
  let cachedKeys: string[] = []
  /** The first keys of the newest acknowledged batches of points. */
  const retained: string[] = []

  /** Resolves to the version. */
  async function putAll(keys: string[], options: TimeToLive = {}) {
    const writes = keys.map((key) => history.begin(key, paddingOf(random, VALUE_BYTES)))
    const puts = writes.map(({ key, value }) => ({ type: 'put' as const, key, value, ...options }))
    const sending = versionOf((onVersion) => anyDb().batch(puts, { onVersion }))
    await history.settle(writes, sending)
    return sending
  }

  async function readPage(prefix: string, limit: number, reverse = false) {
    const db = anyDb()
    const snapshot = snapshotOf(db)
    try {
      const at = await snapshot.version(undefined)
      const found = await db.entries({ snapshot, prefix, limit, reverse }).all()
      const entries = found.map(({ key, version }) => ({ key, version }))
      ageing.pages.push({ at, prefix, limit, reverse, entries })
      return entries
    } finally {
      await snapshot.close()
    }
  }

  async function takeJobs() {
    const jobs = await readPage(PREFIXES.queue, 2 * BATCH)
    if (jobs.length === 0) return
    for (const { key } of jobs) ageing.claimedJobs.add(key)
    const deletes = jobs.map(({ key, version }) => ({ type: 'del' as const, key, ifVersion: version }))
    const version = await versionOf((onVersion) => anyDb().batch(deletes, { onVersion }))
    history.deletes.push(...jobs.map(({ key }) => ({ key, version })))
  }

  async function fillCache() {
    const renewed = cachedKeys.slice(0, RENEWALS)
    cachedKeys = Array.from({ length: BATCH }, () => PREFIXES.cache + randomUUID().slice(-12))
    await putAll([...cachedKeys, ...renewed], { ttl: TTL_MS })
    await readPage(PREFIXES.cache, BATCH)
  }

  async function appendAndTrim() {
    const keys = ascendingKeys(PREFIXES.series)
    const appendedAt = await putAll(keys)
    if (retained.push(keys[0]!) > RETAINED_BATCHES) retained.shift()
    const cutoff = retained[0]!
    ageing.cutoff = cutoff
    await anyDb().clear({ prefix: PREFIXES.series, lt: cutoff })
    const [oldest] = await readPage(PREFIXES.series, 1)
    // An earlier batch with an unknown outcome may take effect after the clear.
    const isLate = oldest !== undefined && oldest.key < cutoff && oldest.version > appendedAt
    if (oldest?.key !== cutoff && !isLate) onViolation(`The series begins at ${oldest?.key} instead of ${cutoff}.`)
    await readPage(PREFIXES.series, 10, true)
  }

  return {
    'queue, producer': { ...STEADY, step: () => putAll(ascendingKeys(PREFIXES.queue)) },
    'queue, workers': { ...STEADY, clients: 2, refusals: ['VERSION_MISMATCH'], step: takeJobs },
    'cache with TTLs': { ...STEADY, step: fillCache },
    'time series with retention': { ...STEADY, step: appendAndTrim },
  }
}

/**
 * Returns the milliseconds that each probe takes more than the control. The fastest try
 * counts, because a busy machine slows some of them, but dead keys slow all. `node` serves them, as
 * other nodes may have lost their dead keys with their disks.
 */
export async function measureScans({ cluster, dbs }: World, node: NodeProcess) {
  async function time(options: { prefix: string; limit?: number }) {
    const startMs = performance.now()
    await dbs[0]!.keys(options).all()
    return performance.now() - startMs
  }
  const costs: Record<string, number> = {}
  for (const [name, probe] of Object.entries(PROBES)) {
    await until(`a ${name} on ${node.name}`, async () => {
      await moveLeadership(cluster, probe.prefix, node)
      let [probeMs, controlMs] = [Infinity, Infinity]
      for (let i = 0; i < PROBE_REPEATS; i++) {
        probeMs = Math.min(probeMs, await time(probe))
        controlMs = Math.min(controlMs, await time(CONTROL))
      }
      costs[name] = Math.max(0, Math.round(10 * (probeMs - controlMs)) / 10)
      return true
    })
  }
  return costs
}

/** Makes `node` the leader of the range that holds `key`, or throws. */
async function moveLeadership(cluster: SoakCluster, key: string, node: NodeProcess) {
  const [{ ranges }, ids] = await Promise.all([
    cluster.admin<RangesPage>(node, 'ranges?keyspace=default'),
    cluster.ids(node),
  ])
  const nodeId = ids[cluster.nodes.indexOf(node)]!
  // The first range starts in an earlier keyspace.
  const { rangeId, replicas, leader } = ranges.findLast(({ start }, i) => i === 0 || start <= key)!
  const run = async (action: string, body: ReplicasBody | TransferLeaderBody) => {
    const { operator } = await cluster.admin<OperatorAnswer>(node, `ranges/${rangeId}/${action}?${WAIT}`, body)
    if (operator.state !== 'done') throw new Error(`${action} is ${operator.state}`)
  }
  const holders = replicas.map((replica) => replica.nodeId)
  if (!holders.includes(nodeId)) await run('replicas', { add: nodeId, remove: holders.find((id) => id !== leader)! })
  if (leader !== nodeId) await run('transfer-leader', { node: nodeId })
}
