import { readdirSync, readFileSync } from 'node:fs'
import { type Host, linkBytes } from '../../tools/nightly/network-lab.ts'
import { Latencies } from '../support/latencies.ts'
import { bytesPerSec } from './limit.ts'

export interface Sample {
  /** Successful requests. */
  perSec: number
  p99Ms: number
  /** By error code. */
  failures: Record<string, number>
  /** How full each host's link was, from 0 to 1. */
  into: number[]
  out: number[]
  /** The CPU time of the whole lab, in cores. */
  cores: number
  /** The largest fraction of the time that a thread ran. */
  ran: number
  /** The largest fraction of the time that a thread waited for a core. */
  waited: number
}

/** Measures requests, links and cores, one step after another. It must run inside the lab. */
export class Meter {
  #hosts
  #linksMbit
  #counters
  #latencies = new Latencies()
  #failures: Sample['failures'] = {}

  constructor(hosts: Host[], linksMbit: number[]) {
    this.#hosts = hosts
    this.#linksMbit = linksMbit
    this.#counters = this.#readCounters()
  }

  onSuccess(ms: number) {
    this.#latencies.record(ms)
  }

  onFailure(code: string) {
    this.#failures[code] = (this.#failures[code] ?? 0) + 1
  }

  /** Covers the time since the last call. */
  takeStep(): Sample {
    const [from, to] = [this.#counters, this.#readCounters()]
    const seconds = (to.ms - from.ms) / 1_000
    const rateOf = (amount: number) => Number((amount / seconds).toFixed(3))
    const links = (way: 'into' | 'out') =>
      to.links.map((link, i) => rateOf((link[way] - from.links[i]![way]) / bytesPerSec(this.#linksMbit[i]!)))
    const threads = (state: 'ran' | 'waited') =>
      Array.from(to.threads, ([id, times]) => times[state] - (from.threads.get(id)?.[state] ?? 0))
    const step = {
      perSec: rateOf(this.#latencies.count),
      p99Ms: Math.round(this.#latencies.percentile(99)),
      failures: this.#failures,
      into: links('into'),
      out: links('out'),
      cores: rateOf(threads('ran').reduce((sum, each) => sum + each)),
      ran: rateOf(Math.max(...threads('ran'))),
      waited: rateOf(Math.max(...threads('waited'))),
    }
    this.#counters = to
    this.#latencies = new Latencies()
    this.#failures = {}
    return step
  }

  #readCounters() {
    return { ms: performance.now(), links: this.#hosts.map(linkBytes), threads: threadSeconds() }
  }
}

/** The lab has its own process namespace, so these are the threads of the nodes and of the load. */
function threadSeconds() {
  const threads = new Map<string, { ran: number; waited: number }>()
  for (const pid of readdirSync('/proc').filter((name) => /^\d+$/.test(name))) {
    for (const id of unlessEnded(() => readdirSync(`/proc/${pid}/task`)) ?? []) {
      const nanos = unlessEnded(() => readFileSync(`/proc/${pid}/task/${id}/schedstat`, 'utf8'))?.split(' ')
      if (nanos !== undefined) threads.set(id, { ran: Number(nanos[0]) / 1e9, waited: Number(nanos[1]) / 1e9 })
    }
  }
  return threads
}

function unlessEnded<T>(read: () => T) {
  try {
    return read()
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException
    if (code === 'ENOENT' || code === 'ESRCH') return undefined
    throw error
  }
}
