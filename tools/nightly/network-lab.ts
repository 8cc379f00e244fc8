import { execFileSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { Agent } from 'node:https'
import { join } from 'node:path'
import { createSecureContext } from 'node:tls'
import { createCerts, NodeProcess, tlsOptions } from '../local-cluster.ts'
import { SoakCluster } from '../soak/cluster.ts'

export interface Host {
  name: string
  ip: string
  launcher: string[]
}

const NODES = 5
/** The caller's address. It stands for the clients in {@link LabCluster.drop}. */
export const CLIENTS = '10.0.0.254'
const nameOf = (index: number) => `host-${index + 1}`
const ipOf = (index: number) => `10.0.0.${index + 1}`
const enter = (index: number) => ['nsenter', `--net=/run/netns/${nameOf(index)}`]
const hostAt = (index: number): Host => ({ name: nameOf(index), ip: ipOf(index), launcher: enter(index) })
const shell = (script: string, launcher: string[] = []) => {
  const [file = '', ...args] = [...launcher, 'sh', '-ec', script]
  return execFileSync(file, args, { encoding: 'utf8' })
}

/**
 * Creates a network namespace for each node, and connects them and the caller to a bridge. The
 * caller must have network and mount namespaces of its own, so that nothing outlives it.
 *
 * Returns the hosts. A command runs on one if it follows the host's `launcher`.
 */
export function createHosts({ count = NODES, mtu = 1_500 } = {}) {
  shell(`mount -t tmpfs tmpfs /run
    ip link set lo up
    ip link add bridge0 up mtu ${mtu} type bridge
    ip address add ${CLIENTS}/24 dev bridge0`)
  return Array.from({ length: count }, (_, i) => {
    const host = hostAt(i)
    const { name, ip, launcher } = host
    shell(`ip netns add ${name}
      ip link add ${name} mtu ${mtu} type veth peer name eth0 mtu ${mtu} netns ${name}
      ip link set ${name} master bridge0 up`)
    shell(`ip link set lo up; ip link set eth0 up; ip address add ${ip}/24 dev eth0`, launcher)
    return host
  })
}

/**
 * Limits what a host sends and receives, also to and from clients. Each direction queues packets
 * for `queueMs`, and drops the rest.
 *
 * Returns a function that lifts the limit, and tells whether it has delayed a packet.
 */
export function limitLink(host: Host, { mbitPerSec, queueMs }: { mbitPerSec: number; queueMs: number }) {
  const ends = [
    { device: host.name, launcher: [] },
    { device: 'eth0', launcher: host.launcher },
  ]
  // A fast link needs a larger bucket, or the kernel's timer would limit it.
  const bucket = `rate ${mbitPerSec}mbit burst ${Math.max(32, 2 * mbitPerSec)}kb latency ${queueMs}ms`
  for (const { device, launcher } of ends) shell(`tc qdisc add dev ${device} root tbf ${bucket}`, launcher)
  return () =>
    ends
      .map(({ device, launcher }) => shell(`tc -s qdisc show dev ${device}; tc qdisc del dev ${device} root`, launcher))
      .some((statistics) => /overlimits [1-9]/.test(statistics))
}

/** The bytes that have entered and left a host. */
export function linkBytes(host: Host) {
  const [, counters] = readFileSync('/proc/net/dev', 'utf8').split(`${host.name}:`)
  const fields = counters!.trim().split(/\s+/).map(Number)
  // These are the counters of the bridge's end, which receives what the host sends.
  return { out: fields[0]!, into: fields[8]! }
}

/** The bytes that the caller has sent to all hosts, with headers and retransmissions. */
export function sentBytes(): number {
  return JSON.parse(shell('ip -json -statistics link show bridge0'))[0].stats64.tx.bytes
}

/** One node on each of the hosts from {@link createHosts}. */
export class LabCluster extends SoakCluster {
  #undos: (() => boolean)[] = []

  override async start(directory: string, hasTls = false) {
    const certs = hasTls ? await createCerts(join(directory, 'certs')) : undefined
    this.nodes = Array.from({ length: NODES }, (_, i) => {
      const node = new NodeProcess({ name: nameOf(i), directory, host: ipOf(i), httpPort: 7070, peerPort: 7100, certs })
      node.launcher = enter(i)
      return node
    })
    this.peers = this.nodes.map((node) => node.peerAddress)
    const flags = ['--join', this.peers.join(), '--initial-ranges', '6', ...(hasTls ? [] : ['--insecure'])]
    for (const node of this.nodes) node.flags = flags
    if (certs !== undefined) {
      this.tlsDir = join(certs, 'admin')
      const secureContext = createSecureContext(tlsOptions(this.tlsDir))
      this.agent = new Agent({ keepAlive: true, secureContext, servername: 'localhost' })
    }
    await this.revive()
  }

  /** Silently drops the packets from `senders` to `receivers` that meet an nftables condition. */
  drop(senders: (NodeProcess | typeof CLIENTS)[], receivers: NodeProcess[], condition = '') {
    const sources = senders.map((node) => (node === CLIENTS ? node : ipOf(this.nodes.indexOf(node)))).join()
    for (const node of receivers) {
      const launcher = enter(this.nodes.indexOf(node))
      shell(
        `nft 'add table ip lab; add chain ip lab in { type filter hook input priority 0; }'
        nft 'add rule ip lab in ip saddr { ${sources} } ${condition} counter drop'`,
        launcher,
      )
      this.#undos.push(() => /packets [1-9]/.test(shell('nft list ruleset; nft flush ruleset', launcher)))
    }
  }

  /** Limits what the node sends and receives, also to and from clients. */
  narrow(node: NodeProcess, mbitPerSec: number) {
    this.#undos.push(limitLink(hostAt(this.nodes.indexOf(node)), { mbitPerSec, queueMs: 50 }))
  }

  /** Ends all faults. Returns false if none of them has dropped or delayed a packet. */
  heal() {
    return this.#undos
      .splice(0)
      .map((undo) => undo())
      .includes(true)
  }
}
