import { setTimeout as pause } from 'node:timers/promises'

/**
 * Samples the memory, log size and replica lag of the surviving nodes. Sampling costs the nodes
 * time, so it runs at the same rate in every phase.
 */
export class Observer {
  /** Each sample is `{ phase, nodes, ranges }`. */
  samples = []
  phase = ''
  #nodes
  #sampleMs
  #isStopped = false
  #loop

  constructor({ nodes, sampleMs }) {
    this.#nodes = nodes
    this.#sampleMs = sampleMs
    this.#loop = this.#run()
    this.#loop.catch(() => {}) // until() and stop() report the error.
  }

  /** Waits for a matching sample that started after this call. Returns undefined on timeout. */
  async until(condition, timeoutSeconds) {
    const deadlineMs = performance.now() + timeoutSeconds * 1000
    let at = this.samples.length + 1
    while (performance.now() < deadlineMs) {
      for (; at < this.samples.length; at++) if (condition(this.samples[at])) return this.samples[at]
      await Promise.race([this.#loop, pause(10)])
    }
    return undefined
  }

  /** Rejects when a sample could not be taken. */
  async stop() {
    this.#isStopped = true
    await this.#loop
  }

  async #run() {
    for (let nextMs = performance.now(); !this.#isStopped; nextMs += this.#sampleMs) {
      const { phase } = this
      const [{ ranges }, ...nodes] = await Promise.all([
        this.#nodes[0].json('/v1/admin/ranges'),
        ...this.#nodes.map(readNode),
      ])
      this.samples.push({ phase, nodes, ranges })
      await pause(Math.max(0, nextMs + this.#sampleMs - performance.now()))
    }
  }
}

const MIB = 1024 * 1024
/** Log segments are preallocated at this size (`segmentBytes` in `storage`). */
const SEGMENT_MIB = 64

async function readNode(node) {
  const metrics = await node.metrics()
  const read = (name) => {
    const value = metrics.get(name)
    if (value === undefined) throw new Error(`${node.name} does not report ${name}`)
    return value
  }
  return {
    name: node.name,
    rssMiB: read('process_resident_memory_bytes') / MIB,
    logMiB: read('cordillera_log_segments') * SEGMENT_MIB,
    logWrittenMiB: read('cordillera_log_bytes_total') / MIB,
    cacheMiB: read('cordillera_log_cache_bytes') / MIB,
  }
}

/** Returns the largest lag among a node's replicas, or undefined if any lag is unknown. */
export function lagOf(ranges, nodeId) {
  const lags = ranges.flatMap(({ replicas }) => replicas.filter((one) => one.nodeId === nodeId).map(({ lag }) => lag))
  return lags.includes(null) ? undefined : Math.max(...lags)
}

export function countLeaders(ranges, nodeId) {
  return ranges.filter(({ leader }) => leader === nodeId).length
}

export async function readSnapshots(node) {
  const metrics = await node.metrics()
  return {
    sent: metrics.get('cordillera_snapshots_sent_total'),
    installed: metrics.get('cordillera_snapshots_installed_total'),
    bytesSent: metrics.get('cordillera_snapshot_bytes_sent_total'),
  }
}
