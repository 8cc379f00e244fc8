import { CordilleraError, IdleTimers, silentLogger, sleep } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { systemKey } from '@cordillera/ranges'
import { defaultMultiRaftLimits } from '@cordillera/replicas'
import { type PeerLinks, RpcEndpoint } from '@cordillera/rpc'
import * as v from 'valibot'
import { expect, it } from 'vitest'
import { bootstrapDocument } from './bootstrap-document.js'
import { membersSchema } from './join-messages.js'
import { NodeMembership } from './node-membership.js'

const clusterId = 'c'.repeat(32)
const nodes = [1, 2, 3].map((nodeId) => ({ nodeId, peerAddress: `old-${nodeId}:1`, httpAddress: '', locality: '' }))
const document = bootstrapDocument(clusterId, nodes, 4)

/** Nodes that have all moved to new addresses. */
class Network {
  readonly clock = new ManualClock()
  readonly nodes = new Map<number, NodeMembership>()
  readonly addresses = new Map<number, ReadonlyMap<number, string>>()
  readonly up = new Set<string>()
  readonly probes: object[] = []
  asks = 0
  decommissioned: readonly number[] = []
  isRegistryWritten = false
  /** Undefined while the registry is unavailable. */
  registry: readonly object[] | undefined

  add(nodeId: number, addresses: readonly string[] = [], initial = document): NodeMembership {
    const identity = { clusterId, nodeId, incarnation: 2, document: initial, replicasCreated: true }
    const limits = defaultMultiRaftLimits
    const log = { segmentBytes: 1 << 20, cacheBytesMax: 1 << 20 }
    const at = { peerAddress: `new-${nodeId}:1`, httpAddress: '', locality: '' }
    const unreachable = new CordilleraError('UNAVAILABLE')
    const links: Pick<PeerLinks, 'callRpc' | 'isUp' | 'setPeers'> = {
      callRpc: async (to, method, body) => {
        expect(method).toBe('exchange-addresses')
        this.asks++
        return this.nodes.get(to)!.onGossip(v.parse(membersSchema, body))
      },
      isUp: (other) => this.up.has(`${nodeId} ${other}`),
      setPeers: (addresses) => void this.addresses.set(nodeId, addresses),
    }
    const node = new NodeMembership({
      config: {
        ...at,
        bootstrap: { kind: 'join', addresses },
        replicas: limits,
        scrubMs: 1_000,
        log,
        release: { name: '', newest: 1 },
      },
      identity,
      idleTimers: new IdleTimers(this.clock),
      router: {
        put: (_key, _value, _deadlineMs, done) =>
          void this.clock.after(5, () => done(this.isRegistryWritten ? undefined : unreachable, 1)),
        scan: () => {
          if (this.registry === undefined) return Promise.reject(unreachable)
          const value = (node: object) => new TextEncoder().encode(JSON.stringify(node))
          const entries = this.registry.map((node, i) => ({
            key: systemKey('node', i + 1),
            value: value(node),
            version: 1,
          }))
          return Promise.resolve({ entries, more: false, at: 1 })
        },
      },
      links,
      rpc: new RpcEndpoint(nodeId, links),
      transport: {
        sendOneShot: (_address, body) => {
          this.probes.push(JSON.parse(new TextDecoder().decode(body)))
          return Promise.reject(unreachable)
        },
      },
      clock: this.clock,
      logger: silentLogger,
      peerFile: { save: () => {} },
      remembered: [],
      decommissioned: () => this.decommissioned,
    })
    this.nodes.set(nodeId, node)
    return node
  }

  pass(ms: number): Promise<void> {
    return this.clock.run(sleep(this.clock, ms))
  }

  link(one: number, other: number): void {
    for (const [a, b] of [
      [one, other],
      [other, one],
    ] as const) {
      this.up.add(`${a} ${b}`)
      this.nodes.get(a)!.onLinkUp(b)
    }
  }
}

it('two nodes that have moved find each other through a third, without the registry', async () => {
  const network = new Network()
  for (const nodeId of [1, 2, 3]) network.add(nodeId).start()
  expect(network.addresses.get(2)).toEqual(
    new Map([
      [1, 'old-1:1'],
      [3, 'old-3:1'],
    ]),
  )
  network.link(2, 1)
  network.link(3, 1)
  await network.pass(1)
  expect(network.addresses.get(3)?.get(2)).toBe('new-2:1')
  await network.pass(5_000)
  expect(network.addresses.get(2)?.get(3)).toBe('new-3:1')
  network.link(2, 3)
  await network.pass(5_000)
  // Nodes keep gossiping until they are registered.
  const before = network.asks
  await network.pass(60_000)
  expect(network.asks).toBeGreaterThan(before)
  network.isRegistryWritten = true
  await network.pass(5_000)
  const { asks } = network
  await network.pass(60_000)
  expect(network.asks).toBe(asks)
  for (const node of network.nodes.values()) node.close()
})

it('passes on the newest incarnation of each node, from gossip or the registry', async () => {
  const network = new Network()
  const at = { httpAddress: '', locality: '' }
  network.registry = [2, 5, 1].map((incarnation, i) => ({
    nodeId: i + 1,
    incarnation,
    peerAddress: `kept-${i + 1}:1`,
    ...at,
  }))
  const node = network.add(1)
  node.start()
  const reported = [2, 3].map((nodeId) => ({ nodeId, incarnation: 4, peerAddress: `told-${nodeId}:1` }))
  node.onGossip(reported)
  await network.pass(11_000)
  expect(node.onGossip([])).toEqual([
    { nodeId: 1, incarnation: 2, peerAddress: 'new-1:1' },
    { nodeId: 2, incarnation: 5, peerAddress: 'kept-2:1' },
    { nodeId: 3, incarnation: 4, peerAddress: 'told-3:1' },
  ])
  node.close()
})

it('sends its location, but no other configuration, when it probes for a missing peer', () => {
  const network = new Network()
  network.add(1).start()
  const location = { peerAddress: 'new-1:1', httpAddress: '', locality: '' }
  expect(network.probes[0]).toEqual({ join: 1, token: '0'.repeat(32), clusterId, seeks: 2, ...location })
})

it('does not probe the connected nodes of the join list while another node is down', () => {
  const network = new Network()
  network.add(2)
  network.up.add('1 2')
  network.add(1, ['old-2:1', 'old-3:1']).start()
  expect(network.probes).toMatchObject([{ seeks: 3 }])
})

it('builds its list of nodes again only when it learns of a change', () => {
  const node = new Network().add(1)
  expect(node.nodeIds()).toBe(node.nodeIds())
  node.onGossip([{ nodeId: 4, incarnation: 1, peerAddress: 'new-4:1' }])
  expect(node.nodeIds()).toEqual([1, 2, 3, 4])
})

it.each([
  ['vacant', 'kept-3:1', true],
  ['taken by its successor', 'kept-2:1', false],
])('stops dialling a decommissioned node that is down, and whose address is %s', async (_, address, isProbed) => {
  const network = new Network()
  network.isRegistryWritten = true
  network.registry = ['new-1:1', 'kept-2:1', address].map((peerAddress, i) => {
    return { nodeId: i + 1, incarnation: 2, peerAddress, httpAddress: '', locality: '' }
  })
  const node = network.add(1)
  network.add(2).onGossip = () => []
  node.start()
  network.up.add('1 2')
  const view = async () => {
    await network.pass(11_000)
    network.probes.length = 0
    await network.pass(11_000)
    const serving = node.servingAddresses().map(({ nodeId }) => nodeId)
    return { dialled: [...network.addresses.get(1)!.keys()], serving, isProbed: network.probes.length > 0 }
  }
  expect(await view()).toEqual({ dialled: [2, 3], serving: [1, 2, 3], isProbed: true })
  network.decommissioned = [1, 3]
  expect(await view()).toEqual({ dialled: [2], serving: [1, 2], isProbed })
  network.up.add('1 3')
  expect(await view()).toEqual({ dialled: [2, 3], serving: [1, 2, 3], isProbed: false })
  node.close()
})

it('a joiner neither dials nor probes the empty address of a node that began as a standalone database', async () => {
  const network = new Network()
  const standalone = bootstrapDocument(clusterId, [{ nodeId: 1, peerAddress: '', httpAddress: '', locality: '' }], 1)
  const joiner = network.add(2, ['new-1:1'], standalone)
  joiner.start()
  await network.pass(1)
  expect([network.addresses.get(2), network.probes.length]).toEqual([new Map(), 1])
  joiner.onGossip([{ nodeId: 1, incarnation: 2, peerAddress: 'new-1:1' }])
  expect(network.addresses.get(2)).toEqual(new Map([[1, 'new-1:1']]))
})
