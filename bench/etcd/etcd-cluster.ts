import { join } from 'node:path'
import { freePorts } from '../../tools/local-cluster.ts'
import { ServerProcess, versionOf } from '../support/server-process.ts'

/** If etcd is not installed, says so and returns undefined. */
export function etcdVersion() {
  const version = versionOf('etcd')
  if (version === undefined) console.log('etcd is not installed, so Cordillera runs alone. See bench/README.md.\n')
  return version
}

interface Place {
  name: string
  url: string
  peerUrl: string
  launcher?: readonly string[]
  flags?: Record<string, string>
}

interface HostOptions {
  directory: string
  hosts: readonly { name: string; ip: string; launcher: readonly string[] }[]
  flags: Record<string, string>
}

interface Status {
  header: { member_id: string }
  leader?: string
}

/** Nodes of etcd, with default settings unless the caller gives flags. */
export class EtcdCluster {
  /** After {@link start}, the first node is the leader. */
  nodes: EtcdProcess[]

  constructor(nodes: EtcdProcess[]) {
    this.nodes = nodes
  }

  /** Three nodes on loopback. */
  static async create({ directory }: { directory: string }) {
    const count = 3
    const ports = await freePorts(2 * count)
    const place = (i: number) => ({
      name: `etcd-${i + 1}`,
      url: `http://127.0.0.1:${ports[2 * i]}`,
      peerUrl: `http://127.0.0.1:${ports[2 * i + 1]}`,
    })
    const places = Array.from({ length: count }, (_, i) => place(i))
    return EtcdCluster.#at(places, directory)
  }

  /** One node on each of these hosts of the network lab. */
  static onHosts({ directory, hosts, flags }: HostOptions) {
    const places = hosts.map(({ name, ip, launcher }) => {
      const peerUrl = `http://${ip}:2380`
      return { name: `etcd-${name}`, url: `http://${ip}:2379`, peerUrl, launcher, flags }
    })
    return EtcdCluster.#at(places, directory)
  }

  static #at(places: Place[], directory: string) {
    const initial = places.map(({ name, peerUrl }) => `${name}=${peerUrl}`).join(',')
    return new EtcdCluster(places.map((one) => new EtcdProcess(one, directory, initial)))
  }

  async start() {
    const [first] = this.nodes.map((node) => node.start())
    await first!.waitUntil(async () => {
      const statuses = await Promise.all(this.nodes.map((node) => node.status()))
      const leader = this.nodes.findIndex((_, i) => statuses[i] !== undefined && leads(statuses[i]))
      if (leader === -1 || statuses.includes(undefined)) return false
      this.nodes = [...this.nodes.slice(leader), ...this.nodes.slice(0, leader)]
      return true
    })
  }

  /** Throws if the first node no longer leads, because etcd would have been at a disadvantage. */
  async checkLeader() {
    const status = await this.nodes[0]!.status()
    if (status === undefined || !leads(status)) throw new Error('etcd changed its leader. Repeat on a quieter machine.')
  }

  close() {
    return Promise.all(this.nodes.map((node) => node.kill()))
  }
}

function leads({ header, leader }: Status) {
  return leader !== undefined && header.member_id === leader
}

class EtcdProcess {
  readonly launcher: readonly string[]
  readonly name: string
  readonly url: string
  readonly logPath: string
  readonly flags: Record<string, string>
  #server: ServerProcess | undefined

  constructor({ name, url, peerUrl, launcher = [], flags = {} }: Place, directory: string, initialCluster: string) {
    this.launcher = launcher
    this.name = name
    this.url = url
    this.logPath = join(directory, `${name}.log`)
    this.flags = {
      name,
      'data-dir': join(directory, name),
      'listen-client-urls': url,
      'advertise-client-urls': url,
      'listen-peer-urls': peerUrl,
      'initial-advertise-peer-urls': peerUrl,
      'initial-cluster': initialCluster,
      'initial-cluster-state': 'new',
      ...flags,
    }
  }

  start() {
    const flags = Object.entries(this.flags).flatMap(([flag, value]) => [`--${flag}`, value])
    const [file, ...args] = [...this.launcher, 'etcd', ...flags]
    this.#server = new ServerProcess(file!, args, { logPath: this.logPath, signal: 'SIGKILL' })
    return this.#server
  }

  async status() {
    try {
      const options = { method: 'POST', body: '{}', signal: AbortSignal.timeout(2_000) }
      const response = await fetch(`${this.url}/v3/maintenance/status`, options)
      return response.ok ? ((await response.json()) as Status) : undefined
    } catch {
      return undefined
    }
  }

  cpuSeconds() {
    return this.#server!.cpuSeconds()
  }

  kill() {
    return this.#server?.kill()
  }
}
