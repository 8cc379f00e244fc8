import { execFileSync } from 'node:child_process'
import { Agent } from 'node:https'
import { join } from 'node:path'
import { createSecureContext } from 'node:tls'
import { createCerts, NodeProcess, tlsOptions } from '../local-cluster.mjs'
import { SoakCluster } from '../soak/cluster.mjs'

const NODES = 5
/** The caller's address. It stands for the clients in {@link LabCluster.drop}. */
export const CLIENTS = '10.0.0.254'
const nameOf = (index) => `host-${index + 1}`
const ipOf = (index) => `10.0.0.${index + 1}`
const enter = (index) => ['nsenter', `--net=/run/netns/${nameOf(index)}`]
const shell = (script, launcher = []) => {
  const [file = '', ...args] = [...launcher, 'sh', '-ec', script]
  return execFileSync(file, args, { encoding: 'utf8' })
}

/**
 * Creates a network namespace for each node, and connects them and the caller to a bridge. The
 * caller must have network and mount namespaces of its own, so that nothing outlives it.
 */
export function createHosts() {
  shell(`mount -t tmpfs tmpfs /run
    ip link set lo up
    ip link add bridge0 up type bridge
    ip address add ${CLIENTS}/24 dev bridge0`)
  for (let i = 0; i < NODES; i++) {
    const name = nameOf(i)
    shell(`ip netns add ${name}
      ip link add ${name} type veth peer name eth0 netns ${name}
      ip link set ${name} master bridge0 up`)
    shell(`ip link set lo up; ip link set eth0 up; ip address add ${ipOf(i)}/24 dev eth0`, enter(i))
  }
}

/** The bytes that the caller has sent to all hosts, with headers and retransmissions. */
export function sentBytes() {
  return JSON.parse(shell('ip -json -statistics link show bridge0'))[0].stats64.tx.bytes
}

/** One node on each of the hosts from {@link createHosts}. */
export class LabCluster extends SoakCluster {
  #undos = []

  async start(directory, hasTls = false) {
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
  drop(senders, receivers, condition = '') {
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
  narrow(node, mbitPerSec) {
    const index = this.nodes.indexOf(node)
    const ends = [
      { device: nameOf(index), launcher: [] },
      { device: 'eth0', launcher: enter(index) },
    ]
    for (const { device, launcher } of ends) {
      shell(`tc qdisc add dev ${device} root tbf rate ${mbitPerSec}mbit burst 32kb latency 50ms`, launcher)
      this.#undos.push(() =>
        /overlimits [1-9]/.test(shell(`tc -s qdisc show dev ${device}; tc qdisc del dev ${device} root`, launcher)),
      )
    }
  }

  /** Ends all faults. Returns false if none of them has dropped or delayed a packet. */
  heal() {
    return this.#undos
      .splice(0)
      .map((undo) => undo())
      .includes(true)
  }
}
