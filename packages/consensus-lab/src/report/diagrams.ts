import { ClusterUnderTest } from '../checks/cluster-under-test.js'
import { PAXOS, PRIMARY_BACKUP, RAFT } from '../protocols/protocols.js'
import type { TraceEvent, WorldOptions } from '../world/simulated-world.js'
import { submitBoth } from './protocol-rows.js'

/** Each scene runs on three nodes, and calls `record` where its diagram begins. */
type Scene = (options: WorldOptions, record: () => void) => Promise<void>

const SCENES = {
  async election(options, record) {
    const cluster = await ClusterUnderTest.warm(RAFT, options)
    record()
    cluster.crash(cluster.leader()!)
    await cluster.write('x')
  },

  async duel(options, record) {
    const cluster = await ClusterUnderTest.warm(PAXOS, { ...options, hasRandomness: false })
    record()
    submitBoth(cluster, 1, 3)
    await cluster.clock.run(30)
  },

  async 'split-brain'(options, record) {
    const cluster = await ClusterUnderTest.warm(PRIMARY_BACKUP, options)
    const primary = cluster.leader()!
    record()
    cluster.split([primary])
    await cluster.write('x', [primary])
    await cluster.write(
      'y',
      cluster.ids.filter((id) => id !== primary),
    )
    await cluster.clock.run(50)
    cluster.heal()
    await cluster.clock.run(1_000)
  },
} satisfies Record<string, Scene>

/** A Mermaid sequence diagram of a run, without its heartbeats. Arrows show times of arrival. */
export async function diagram(name: keyof typeof SCENES, seed: number): Promise<string> {
  const events: TraceEvent[] = []
  await SCENES[name]({ seed, nodes: 3, onEvent: (event) => events.push(event) }, () => events.splice(0))
  const shown = events.filter(({ text }) => !text.startsWith('heartbeat'))
  const lines = shown.map(({ atMs, from, to, isLost, text }) => {
    const head =
      to === undefined
        ? `Note over ${from === undefined ? 'n1,n3' : `n${from}`}`
        : `n${from}${isLost ? '-x' : '->>'}n${to}`
    return `${head}: ${atMs! - shown[0]!.atMs!} ms, ${text}`
  })
  const participants = [1, 2, 3].map((id) => `participant n${id} as node ${id}`)
  return ['```mermaid', 'sequenceDiagram', ...[...participants, ...lines].map((line) => `  ${line}`), '```'].join('\n')
}
