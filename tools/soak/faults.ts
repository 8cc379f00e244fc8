import { execFileSync } from 'node:child_process'
import { rmSync } from 'node:fs'
import { setTimeout as pause } from 'node:timers/promises'
import type { NodeProcess } from '../local-cluster.ts'
import { gidOf, type OnViolation, type OperatorAnswer, type SoakCluster, until } from './cluster.ts'
import type { BackupFollowProcess } from './observers.ts'

interface FaultOptions {
  cluster: SoakCluster
  backup: BackupFollowProcess
  victims: NodeProcess[]
  mortals: NodeProcess[]
  ms: number
  onViolation: OnViolation
}

const TABLE = `inet cordillera_soak_${process.pid}`
const nft = (input: string) => execFileSync('nft', ['-f', '-'], { input, encoding: 'utf8' })

/** Adding the table first makes this safe to call when no link is cut. */
export function mendLinks() {
  nft(`add table ${TABLE}\ndelete table ${TABLE}`)
}

/** Drops the loopback packets that a node of a pair sends to the other one's peer port. */
async function cutLinks({ nodes }: SoakCluster, pairs: NodeProcess[][], ms: number) {
  const drop = (from: NodeProcess, to: NodeProcess) =>
    `oif lo meta skgid ${gidOf(nodes.indexOf(from))} tcp dport ${to.peerAddress.split(':')[1]} counter drop`
  const rules = pairs.flatMap(([a, b]) => [drop(a!, b!), drop(b!, a!)])
  nft(`table ${TABLE} {\nchain cut {\ntype filter hook output priority 0\n${rules.join('\n')}\n}\n}`)
  await pause(ms)
  await until('the firewall to drop a packet', () => /packets [1-9]/.test(nft(`list table ${TABLE}`)))
  mendLinks()
}

/**
 * Each fault returns when it is over, and the caller then starts the nodes that are down. `victims`
 * has all nodes in random order. `mortals` has those of them whose process may end.
 */
export const FAULTS: Record<string, (options: FaultOptions) => Promise<void>> = {
  async 'kill a node'({ cluster, mortals, ms }) {
    await cluster.end(mortals[0]!, 'SIGKILL')
    await pause(ms)
  },
  async 'kill most nodes and the backup'({ cluster, mortals, backup }) {
    await Promise.all([backup.kill(), ...mortals.map((node) => cluster.end(node, 'SIGKILL'))])
    await cluster.revive()
    backup.start()
  },
  async 'pause a node'({ victims, ms }) {
    const child = victims[0]!.child!
    child.kill('SIGSTOP')
    await pause(ms)
    child.kill('SIGCONT')
  },
  'cut one link': ({ cluster, victims, ms }) => cutLinks(cluster, [victims.slice(0, 2)], ms),
  'cut two nodes off'({ cluster, victims, ms }) {
    const pairs = victims.slice(0, 2).flatMap((a) => victims.slice(2).map((b) => [a, b]))
    return cutLinks(cluster, pairs, ms)
  },
  async 'replace a disk'({ cluster, mortals }) {
    const [node, gateway] = [mortals[0]!, mortals[1]!]
    const lostId = (await until('the ids of the nodes', () => cluster.ids(gateway)))[cluster.nodes.indexOf(node)]
    await cluster.end(node, 'SIGKILL')
    rmSync(node.dataPath, { recursive: true })
    await cluster.revive()
    // The next fault could take a majority away if ranges still counted on the lost disk.
    await until(`node ${lostId} to be decommissioned`, async () => {
      const { operator } = await cluster.admin<OperatorAnswer>(
        gateway,
        `nodes/${lostId}/decommission?wait=true`,
        undefined,
        'POST',
      )
      return operator.state === 'done'
    })
  },
  async 'rolling restart'({ cluster, mortals, onViolation }) {
    for (const node of mortals) {
      await until(`${node.name} to be stoppable`, () => cluster.ask(node, '/stopz'))
      const { code, signal } = await cluster.end(node, 'SIGTERM')
      if (code !== 0) onViolation(`${node.name} answered SIGTERM with ${signal ?? code}:\n${node.log(10)}`)
      await cluster.revive()
    }
  },
}
