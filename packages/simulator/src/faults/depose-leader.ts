import { type Random, sleep } from '@cordillera/base'
import type { ClusterClient } from '@cordillera/node'
import { SYSTEM_RANGE_ID } from '@cordillera/ranges'
import type { SimulatedNode } from '../environment/simulated-node.js'
import type { VirtualCluster } from '../environment/virtual-cluster.js'
import { oneOf, sample } from '../random-choice.js'

/** Long enough for an election, unless other faults prevent it. */
const TIMEOUT_MS = 3_000
/** How long the old leader stays cut off after the resting clients have begun to read. */
const READING_MS = 200

/** Keys whose history is checked, so that a stale read fails the run. */
export interface CheckedKeys {
  writeAll(timeoutMs: number): Promise<void>
  readAll(client: ClusterClient, timeoutMs: number): void
}

interface DeposeDeps {
  readonly cluster: VirtualCluster
  readonly random: Random
  readonly keys: CheckedKeys
  isHealed(): boolean
}

/** Picks the oracle or another leader. Returns undefined while one is already being deposed. */
export function tryPickLeader({ machines }: VirtualCluster, random: Random): SimulatedNode | undefined {
  if (machines.some(({ clock }) => clock.holdsLongTimers)) return undefined
  const wantsOracle = random.below(2) === 0
  const leaders = machines.filter(
    ({ node, replicas }) =>
      node !== undefined &&
      replicas.some(
        ({ core, descriptor }) => core.role === 'leader' && (descriptor.rangeId === SYSTEM_RANGE_ID) === wantsOracle,
      ),
  )
  return leaders.length === 0 ? undefined : oneOf(random, leaders)
}

/**
 * Cuts a leader off from its peers and holds its timers, so that it keeps answering clients as a
 * leader after the others have replaced it.
 *
 * A busy client would find the successor before there is anything stale to read. So all clients but
 * one rest, with their timers held too, and read the keys once the successor has overwritten them.
 * Each of these is either cut off together with the old leader, or reaches every machine.
 */
export async function deposeLeader(
  leader: SimulatedNode,
  { cluster, random, keys, isHealed }: DeposeDeps,
): Promise<void> {
  const { clock, network, machines, sharedClients } = cluster
  const setLinksToPeers = (from: string, change: 'block' | 'unblock'): void => {
    for (const { address } of machines.filter((machine) => machine !== leader)) {
      network[change](from, address)
      network[change](address, from)
    }
  }
  const resting = sample(random, sharedClients).slice(1)
  for (const host of [leader, ...resting]) host.clock.holdLongTimers()
  setLinksToPeers(leader.address, 'block')
  await keys.writeAll(TIMEOUT_MS)
  if (isHealed()) return
  for (const { address, client } of resting) {
    if (random.below(2) === 0) setLinksToPeers(address, 'block')
    keys.readAll(client, TIMEOUT_MS)
  }
  await sleep(clock, READING_MS)
  for (const { address } of [leader, ...resting]) setLinksToPeers(address, 'unblock')
  for (const client of resting) client.clock.resume()
  leader.resume()
}
