import { setTimeout as pause } from 'node:timers/promises'
import type { RangeInfo } from '@cordillera/api'
import type { NodeProcess } from '../../tools/local-cluster.ts'
import { eventually } from './eventually.ts'
import { startCluster } from './scratch.ts'

const KEYSPACE = 'keyspace=cordillera.etcd'
/** Clients reconnect with a backoff. Without a calm time, they could lose all nodes at once. */
const CALM_MS = 5_000

/** Starts nodes with the etcd API. Their ranges move only when the test moves them. */
export async function startEtcdNodes(options: { nodes?: number; tls?: boolean } = {}): Promise<NodeProcess[]> {
  const { nodes } = await startCluster({ ...options, initialRanges: 2, etcd: true })
  await nodes[0]!.json('/v1/admin/settings', { method: 'PUT', body: '{"placementEnabled":false}' })
  return nodes
}

/**
 * Splits the etcd keys at `key`, and moves a replica and the leadership of the new range to
 * `target`. If that node has a replica already, it loses it first.
 */
export async function splitAndMove(target: NodeProcess, key: string): Promise<void> {
  const node = await target.nodeId()
  /** Repeats a command until `bodyFor` sees its effect, and returns false. */
  const command = (name: string, bodyFor: (range: RangeInfo, holders: number[]) => object | false) =>
    eventually(`${name} at ${key}`, async () => {
      const range: RangeInfo = (await target.json(`/v1/admin/ranges?${KEYSPACE}&key=${key}`)).ranges[0]!
      const holders = range.replicas.map(({ nodeId }) => nodeId)
      const body = bodyFor(range, holders)
      if (body === false) return true
      const path = `/v1/admin/ranges/${range.rangeId}/${name}?wait=true${name === 'split' ? `&${KEYSPACE}` : ''}`
      await target.json(path, { method: 'POST', body: JSON.stringify(body) })
      return false
    })
  await command('split', ({ start }) => start !== key && { key })
  await command('replicas', (_, holders) => holders.includes(node) && { remove: node })
  await command('replicas', (_, holders) => !holders.includes(node) && { add: node, remove: holders[2] })
  await command('transfer-leader', ({ leader }) => leader !== node && { node })
}

/** Kills `victim` while it leads a new range at `key`, and starts it again. */
export async function splitMoveAndKill(victim: NodeProcess, key: string): Promise<void> {
  await splitAndMove(victim, key)
  await victim.kill()
  victim.start()
  await victim.waitUntilReady()
}

/**
 * Applies `fault` to each node in turn, until `work` has ended and every node was hit. `keyFor`
 * names the key at which a round splits.
 */
export async function duringFaults(
  { nodes, keyFor, fault = splitMoveAndKill, isOnce = false }: FaultOptions,
  work: (needsMore: () => boolean) => Promise<void>,
): Promise<void> {
  let [rounds, isWorking, hasFailed] = [0, true, false]
  const needsMore = () => rounds < nodes.length && !hasFailed
  async function disturb(): Promise<void> {
    for (; (isWorking && !isOnce) || needsMore(); rounds++) {
      await fault(nodes[rounds % nodes.length]!, keyFor(rounds))
      await pause(CALM_MS)
    }
  }
  const tasks = [work(needsMore).finally(() => (isWorking = false)), disturb()]
  try {
    await Promise.all(tasks)
    console.log(`${rounds} rounds of ${fault.name}`)
  } catch (error) {
    hasFailed = true
    // No process may start after the test has cleaned up.
    await Promise.allSettled(tasks)
    throw error
  }
}

interface FaultOptions {
  readonly nodes: readonly NodeProcess[]
  readonly keyFor: (round: number) => string
  readonly fault?: typeof splitAndMove
  /** Hits each node only once. A kill can restart the timers of leases, so none might end otherwise. */
  readonly isOnce?: boolean
}
