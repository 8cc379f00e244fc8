import { readFileSync } from 'node:fs'
import { setTimeout as pause } from 'node:timers/promises'
import { LocalCluster } from '../../tools/local-cluster.mjs'

const SYSTEM_RANGE_ID = 1
const TIMEOUT_MS = 180_000

/** A local cluster whose ranges are placed by hand. */
export class PlacedCluster {
  /** The node ids of each range, leader first. */
  #layout = new Map()

  static async start(directory, size) {
    const cluster = await LocalCluster.create({ directory, nodes: size })
    for (const node of cluster.nodes) node.start([...node.flags, '--locality', `host=${node.name}`])
    await cluster.waitUntilReady(TIMEOUT_MS)
    return new PlacedCluster(cluster.nodes)
  }

  constructor(nodes) {
    this.nodes = nodes
  }

  /**
   * Switches placement off, and creates `ranges`, whose `start` keys must ascend. Their `nodes` and
   * `system` are positions in `this.nodes`, leader first.
   */
  async arrange(system, ranges) {
    await this.#send('PUT', 'settings', { placementEnabled: false })
    const ids = await Promise.all(this.nodes.map((node) => node.nodeId()))
    const idsOf = (positions) => positions.map((position) => ids[position])
    const last = async () => (await this.#ranges()).at(-1)
    this.#layout.set(SYSTEM_RANGE_ID, idsOf(system))
    for (const { start, nodes } of ranges) {
      await this.#send('POST', `ranges/${(await last()).rangeId}/split?wait=true`, { key: start })
      while ((await last()).start !== start) await pause(100)
      const { rangeId } = await last()
      this.#layout.set(rangeId, idsOf(nodes))
      // The next range inherits these nodes, which saves most moves.
      await this.#place(rangeId, idsOf(nodes))
    }
    await this.restoreLayout()
  }

  async restoreLayout() {
    for (const [rangeId, wanted] of this.#layout) await this.#place(rangeId, wanted)
  }

  /** Returns a function that reports what each node has used since, apart from serving metrics. */
  async startMeter() {
    const readMetrics = () => Promise.all(this.nodes.map((node) => node.metrics()))
    const before = await readMetrics()
    const cpuBefore = this.nodes.map(eventLoopMicros)
    return async () => {
      const cpu = this.nodes.map(eventLoopMicros)
      return (await readMetrics()).map((after, i) => {
        const count = (name) => after.get(`cordillera_${name}_total`) - before[i].get(`cordillera_${name}_total`)
        return {
          cpuMicros: cpu[i] - cpuBefore[i],
          frames: count('peer_frames_sent'),
          syncs: count('log_fsync'),
          leaderChanges: count('leader_changes'),
        }
      })
    }
  }

  close() {
    return Promise.all(this.nodes.map((node) => node.kill()))
  }

  async #ranges() {
    return (await this.nodes[0].json('/v1/admin/ranges?limit=1000')).ranges
  }

  /** The list of ranges lags behind, so a step may be refused as already done. */
  async #place(rangeId, wanted) {
    let failure
    for (const endsAt = performance.now() + TIMEOUT_MS; performance.now() < endsAt; await pause(200)) {
      const { leader, replicas } = (await this.#ranges()).find((range) => range.rangeId === rangeId)
      const held = replicas.map(({ nodeId }) => nodeId)
      const add = wanted.find((id) => !held.includes(id))
      const remove = held.find((id) => !wanted.includes(id) && id !== leader)
      const isLed = leader === wanted[0]
      if (isLed && add === undefined && remove === undefined) return
      const [step, body] =
        !isLed && held.includes(wanted[0]) ? ['transfer-leader', { node: wanted[0] }] : ['replicas', { add, remove }]
      await this.#send('POST', `ranges/${rangeId}/${step}?wait=true`, body).catch((error) => (failure = error))
    }
    throw new Error(`Range ${rangeId} did not move to nodes ${wanted}`, { cause: failure })
  }

  async #send(method, path, body) {
    const options = { method, headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) }
    const answer = await this.nodes[0].fetch(`/v1/admin/${path}`, options)
    const text = await answer.text()
    if (!answer.ok) throw new Error(`${method} ${path}: ${answer.status} ${text}`)
  }
}

/** The main thread limits a node. The compiler's and LevelDB's threads can use other cores. */
function eventLoopMicros({ pid }) {
  return Number.parseInt(readFileSync(`/proc/${pid}/task/${pid}/schedstat`, 'utf8'), 10) / 1_000
}
