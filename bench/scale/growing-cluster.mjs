import { setTimeout as pause } from 'node:timers/promises'
import { freePorts, NodeProcess } from '../../tools/local-cluster.mjs'

const SYSTEM_RANGE_ID = 1

/** Nodes with default settings that each claim a host of their own. */
export class GrowingCluster {
  nodes = []
  #directory

  constructor(directory) {
    this.#directory = directory
  }

  /** Starts nodes until there are `size`. Returns the new ones once they are ready. */
  async growTo(size) {
    const ports = await freePorts(2 * Math.max(0, size - this.nodes.length))
    const added = []
    while (this.nodes.length < size) {
      const name = `node-${this.nodes.length + 1}`
      const [httpPort, peerPort] = ports.splice(0, 2)
      const [founder] = this.nodes
      const role = founder === undefined ? ['--init', '--initial-nodes', `${size}`] : ['--join', founder.peerAddress]
      const flags = [...role, '--locality', `host=${name}`]
      const node = new NodeProcess({ name, directory: this.#directory, httpPort, peerPort, flags })
      node.start()
      this.nodes.push(node)
      added.push(node)
    }
    await Promise.all(added.map((node) => node.waitUntilReady(90_000)))
    return added
  }

  /**
   * Switches placement off, and cuts the hexadecimal keys after `prefix` into even ranges.
   *
   * @param layout lists of node numbers from 1, leader first. The first is the system range's.
   */
  async arrange([system, ...sets], prefix = '') {
    await this.#send('PUT', 'settings', { placementEnabled: false })
    const ids = await Promise.all(this.nodes.map((node) => node.nodeId()))
    const idsOf = (set) => set.map((number) => ids[number - 1])
    await this.#place(SYSTEM_RANGE_ID, idsOf(system))
    const starts = sets.map((_, i) => prefix + (i === 0 ? '' : hexAt(i / sets.length)))
    for (const key of starts.filter((start) => start !== '')) {
      const { rangeId } = (await this.#ranges()).at(-1)
      await this.#send('POST', `ranges/${rangeId}/split?wait=true`, { key })
      while ((await this.#ranges()).at(-1).start !== key) await pause(100)
    }
    const ranges = (await this.#ranges()).slice(-sets.length)
    await Promise.all(ranges.map(({ rangeId }, i) => this.#place(rangeId, idsOf(sets[i]))))
  }

  /** Returns the node ids of each range, leader first. */
  async layout() {
    return (await this.#ranges()).map(({ leader, replicas }) =>
      replicas.map(({ nodeId }) => nodeId).sort((a, b) => Number(b === leader) - Number(a === leader) || a - b),
    )
  }

  /** Returns the ids of the running and recent operators, and whether any is running. */
  async operators() {
    const { operators } = await this.nodes[0].json('/v1/admin/operators')
    const isRunning = operators.some(({ state }) => state === 'running')
    return { ids: operators.map(({ operatorId }) => operatorId), isRunning }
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
    for (const endsAt = performance.now() + 60_000; performance.now() < endsAt; await pause(200)) {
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

function hexAt(fraction) {
  return Math.floor(fraction * 0x10000)
    .toString(16)
    .padStart(4, '0')
}
