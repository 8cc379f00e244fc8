import { CordilleraError, SeededRandom } from '@cordillera/base'
import type { CrashRetention } from '@cordillera/storage'
import { describe, expect, it } from 'vitest'
import type { BootstrapConfig, BootstrapEvidence } from '../config.js'
import { BootstrapSimulation, type SimulatedBootstrapMachine } from '../testing/bootstrap-simulation.js'
import type { Identity } from './identity.js'
import { encodeJoinMessage } from './join-messages.js'

const init = (nodes: number, listenMs = 0, evidence: BootstrapEvidence = 'none'): BootstrapConfig => ({
  kind: 'init',
  nodes,
  ranges: 4,
  evidence,
  listenMs,
  addresses: [],
})
const join = (...addresses: string[]): BootstrapConfig => ({ kind: 'join', addresses })
const none: BootstrapConfig = { kind: 'none' }

/** The first machine is the bootstrap node. */
const FLAGS: readonly BootstrapConfig[] = [init(3), join('node-1:7100'), join('node-3:7100', 'node-1:7100')]

function startAll(world: BootstrapSimulation): void {
  for (const [i, machine] of world.machines.entries()) if (machine.process === undefined) machine.start(FLAGS[i]!)
}

function untilAllAreMembers(world: BootstrapSimulation): Promise<void> {
  return world.until(() => world.machines.every(({ process }) => process?.member !== undefined), 'all are members')
}

/** All nodes have the same document and distinct ids. */
function expectOneCluster(world: BootstrapSimulation): void {
  const identities = world.machines.map(({ process }) => process!.member!)
  for (const { clusterId, document } of identities) {
    expect(clusterId).toBe(identities[0]!.clusterId)
    expect(document).toEqual(identities[0]!.document)
  }
  expect(identities.map(({ nodeId }) => nodeId).sort()).toEqual([1, 2, 3])
  expect(identities[0]!.nodeId).toBe(1)
  for (const [i, { nodeId }] of identities.entries()) {
    const node = identities[0]!.document.nodes.find((candidate) => candidate.nodeId === nodeId)
    expect(node).toMatchObject({ peerAddress: world.machines[i]!.address })
  }
}

/** Must hold as soon as any disk shows the phase `founded`, even if all machines lose power. */
function expectDocumentDurableEverywhere(world: BootstrapSimulation): void {
  for (const machine of world.machines) machine.crash('none')
  const identities = world.identities()
  for (const identity of identities) expect(['prepared', 'founded']).toContain(identity?.phase)
  const documents = identities.map((identity) => identity !== undefined && 'document' in identity && identity.document)
  for (const document of documents) expect(document).toEqual(documents[0])
}

function hasAnyMember(world: BootstrapSimulation): boolean {
  return world.identities().some((identity) => identity?.phase === 'founded')
}

describe('bootstrap', () => {
  it('gives three nodes one document and one slot each', async () => {
    const world = new BootstrapSimulation({ seed: 1, machines: 3 })
    startAll(world)
    await untilAllAreMembers(world)
    expectOneCluster(world)
    const { clusterId, document } = world.machines[0]!.process!.member!
    expect(clusterId).toMatch(/^[0-9a-f]{32}$/)
    expect(document.descriptors).toHaveLength(5)
    for (const machine of world.machines) machine.crash('none')
    expect(world.identities().map((identity) => identity?.phase)).toEqual(['founded', 'founded', 'founded'])
  })

  it('gives concurrent joiners different slots', async () => {
    const world = new BootstrapSimulation({ seed: 1, machines: 1 })
    const [machine] = world.machines as [SimulatedBootstrapMachine]
    const { bootstrap } = machine.start(init(4))
    const asked = ['a', 'b'].map((digit) => {
      const at = { clusterId: undefined, peerAddress: `${digit}:1`, httpAddress: '', locality: '' }
      return bootstrap.onOneShot(encodeJoinMessage({ token: digit.repeat(32), ...at }))
    })
    await world.clock.run(Promise.all(asked))
    const identity = machine.identity()
    const places = identity?.phase === 'founding' ? identity.places : []
    expect(places.map(({ node }) => node.nodeId)).toEqual([2, 3])
  })

  it('needs no peers for a single node', async () => {
    const world = new BootstrapSimulation({ seed: 1, machines: 1 })
    const process = world.machines[0]!.start(init(1))
    await world.until(() => process.member !== undefined, 'it is a member')
    expect(process.member).toMatchObject({ nodeId: 1, incarnation: 1, replicasCreated: false })
    expect(process.member!.document.descriptors.every(({ replicas }) => replicas.length === 1)).toBe(true)
  })

  it('waits for the bootstrap node and all expected joiners', async () => {
    const world = new BootstrapSimulation({ seed: 1, machines: 3 })
    world.machines[1]!.start(FLAGS[1]!)
    for (let i = 0; i < 500; i++) await world.next()
    world.machines[0]!.start(FLAGS[0]!)
    for (let i = 0; i < 500; i++) await world.next()
    expect(world.identities().map((identity) => identity?.phase)).toEqual(['founding', 'joining', undefined])
    startAll(world)
    await untilAllAreMembers(world)
    expectOneCluster(world)
  })

  it('admits a surplus node afterwards, exactly once despite crashes', async () => {
    const world = new BootstrapSimulation({ seed: 1, machines: 4 })
    const [bootstrapNode, second, third, fourth] = world.machines as [
      SimulatedBootstrapMachine,
      SimulatedBootstrapMachine,
      SimulatedBootstrapMachine,
      SimulatedBootstrapMachine,
    ]
    bootstrapNode.start(init(3))
    second.start(join(bootstrapNode.address))
    await world.until(() => hasSlots(bootstrapNode, 1), 'the first slot is given')
    third.start(join(bootstrapNode.address))
    await world.until(() => bootstrapNode.identity()?.phase === 'prepared', 'the slots are taken')
    third.crash('all')
    const early = fourth.start(join(bootstrapNode.address))
    await world.until(() => world.clock.now() >= 20_000, 'a while has passed')
    expect([early.error, fourth.identity()?.phase, bootstrapNode.identity()?.phase]).toEqual([
      undefined,
      'joining',
      'prepared',
    ])

    third.start(join(bootstrapNode.address))
    const members = [bootstrapNode, second, third]
    await world.until(() => members.every(({ process }) => process!.member !== undefined), 'the three are members')
    // No member can reach the system range yet.
    await world.until(() => world.clock.now() >= 40_000, 'a while has passed')
    expect(fourth.identity()?.phase).toBe('joining')
    const tokens: string[] = []
    bootstrapNode.process!.bootstrap.admitWith((token) => {
      tokens.push(token)
      // The joiner crashes before it gets the reply.
      if (tokens.length === 1) fourth.crash('all')
      if (tokens.length === 2) return Promise.reject(new CordilleraError('UNAVAILABLE', { detail: 'no leader' }))
      return Promise.resolve(4)
    })
    await world.until(() => tokens.length === 1, 'it has asked')
    const again = fourth.start(join(bootstrapNode.address))
    await world.until(() => again.member !== undefined, 'it is a member')
    expect(new Set(tokens).size).toBe(1)
    expect(again.member).toMatchObject({ nodeId: 4, replicasCreated: true, incarnation: 2 })
    expect(again.member!.document).toEqual(bootstrapNode.process!.member!.document)
    fourth.crash('none')
    const member = fourth.start(none)
    await world.until(() => member.member !== undefined, 'it is still a member')
    expect(member.member).toMatchObject({ nodeId: 4, incarnation: 3 })
  })

  it('skips addresses where no bootstrap node answers', async () => {
    const world = new BootstrapSimulation({ seed: 1, machines: 3 })
    const [bootstrapNode, second, third] = world.machines as [
      SimulatedBootstrapMachine,
      SimulatedBootstrapMachine,
      SimulatedBootstrapMachine,
    ]
    bootstrapNode.start(init(3))
    second.start(join('nobody:1', third.address, bootstrapNode.address))
    third.start(join(second.address, 'nobody:1', bootstrapNode.address))
    await untilAllAreMembers(world)
    expectOneCluster(world)
  })

  it('updates the address of a joiner that has moved', async () => {
    const world = new BootstrapSimulation({ seed: 1, machines: 1 })
    const bootstrapNode = world.machines[0]!.start(init(3))
    const ask = (peerAddress: string) => {
      const at = { peerAddress, httpAddress: '', locality: '' }
      const token = 'a'.repeat(32)
      return world.clock.run(
        bootstrapNode.bootstrap.onOneShot(encodeJoinMessage({ token, clusterId: undefined, ...at })),
      )
    }
    await ask('old:1')
    await ask('new:1')
    const identity = world.machines[0]!.identity()
    expect(identity).toMatchObject({ phase: 'founding', places: [{ node: { nodeId: 2, peerAddress: 'new:1' } }] })
    expect(hasSlots(world.machines[0]!, 1)).toBe(true)
  })

  it('reuses the slot of a joiner that lost its directory, but only at the same address', async () => {
    const world = new BootstrapSimulation({ seed: 1, machines: 1 })
    const bootstrapNode = world.machines[0]!.start(init(4))
    const ask = (digit: string, peerAddress: string) => {
      const question = { token: digit.repeat(32), clusterId: undefined, peerAddress, httpAddress: '', locality: '' }
      return world.clock.run(bootstrapNode.bootstrap.onOneShot(encodeJoinMessage(question)))
    }
    await ask('a', 'here:1')
    await ask('b', 'there:1')
    await ask('c', 'here:1')
    const identity = world.machines[0]!.identity()
    const places = identity?.phase === 'founding' ? identity.places : []
    expect(places.map(({ token, node }) => [token[0], node.nodeId])).toEqual([
      ['c', 2],
      ['b', 3],
    ])
  })
})

describe('bootstrap with crashes', () => {
  const keeps: [string, (seed: number) => CrashRetention][] = [
    ['keeps unsynced writes', () => 'all'],
    ['loses all unsynced writes', () => 'none'],
    ['loses some unsynced writes', (seed) => new SeededRandom(seed)],
  ]

  it.each(keeps)('ends in one cluster after a crash at any disk operation that %s', async (_what, keep) => {
    const operations = await countOperations()
    for (const [victim, count] of operations.entries()) {
      for (let at = 1; at <= count; at++) {
        const world = new BootstrapSimulation({ seed: at, machines: 3 })
        startAll(world)
        const machine = world.machines[victim]!
        await world.until(() => machine.operations >= at, `operation ${at}`)
        machine.crash(keep(at))
        if (hasAnyMember(world)) expectDocumentDurableEverywhere(world)
        else if (at % 2 === 0) for (let i = 0; i < 300; i++) await world.next()
        startAll(world)
        await world.until(() => hasAnyMember(world), 'any node is a member')
        expectDocumentDurableEverywhere(world)
        startAll(world)
        await untilAllAreMembers(world)
        expectOneCluster(world)
      }
    }
  })

  it('completes on a single node after a crash at any disk operation', async () => {
    const counting = new BootstrapSimulation({ seed: 1, machines: 1 })
    const whole = counting.machines[0]!.start(init(1))
    await counting.until(() => whole.member !== undefined, 'it is a member')
    for (let at = 1; at <= counting.machines[0]!.operations; at++) {
      const world = new BootstrapSimulation({ seed: at, machines: 1 })
      const machine = world.machines[0]!
      machine.start(init(1))
      await world.until(() => machine.operations >= at, `operation ${at}`)
      machine.crash('all')
      const process = machine.start(init(1))
      await world.until(() => process.member !== undefined, `it is a member after a crash at operation ${at}`)
    }
  })

  it('ends in one cluster after repeated crashes and lost messages', async () => {
    for (let seed = 1; seed <= 60; seed++) {
      const world = new BootstrapSimulation({ seed, machines: 3 })
      world.lossOneIn = 2 + world.random.below(6)
      const incarnations = new Map<SimulatedBootstrapMachine, number>()
      for (let event = 0; event < 400; event++) {
        if (world.random.below(40) === 0) {
          const machine = world.machines[world.random.below(3)]!
          machine.crash(world.random.below(2) === 0 ? 'all' : world.random)
        }
        if (world.random.below(20) === 0) startAll(world)
        for (const machine of world.machines) expectCountedUp(machine, incarnations)
        await world.next()
      }
      world.lossOneIn = 0
      startAll(world)
      await untilAllAreMembers(world)
      expectOneCluster(world)
    }
  })

  it('remembers that the replicas were created', async () => {
    const world = new BootstrapSimulation({ seed: 1, machines: 1 })
    const [machine] = world.machines as [SimulatedBootstrapMachine]
    const first = machine.start(init(1))
    await world.until(() => first.member !== undefined, 'it is a member')
    await world.clock.run(first.bootstrap.markReplicasCreated())
    machine.crash('none')
    const second = machine.start(none)
    await world.until(() => second.member !== undefined, 'it is a member')
    expect(second.member).toMatchObject({ incarnation: 2, replicasCreated: true })
  })

  it('lets a member restart alone, with a higher incarnation', async () => {
    const world = new BootstrapSimulation({ seed: 1, machines: 3 })
    startAll(world)
    await untilAllAreMembers(world)
    const [machine] = world.machines as [SimulatedBootstrapMachine]
    const before = machine.process!.member!
    for (const other of world.machines) other.crash('none')
    const process = machine.start(none)
    await world.until(() => process.member !== undefined, 'it is a member')
    expect(process.member).toEqual({ ...before, incarnation: before.incarnation + 1 })
  })

  it('rejects if the disk of the bootstrap node fails', async () => {
    const world = new BootstrapSimulation({ seed: 1, machines: 3 })
    const [bootstrapNode] = world.machines as [SimulatedBootstrapMachine]
    bootstrapNode.start(FLAGS[0]!)
    await world.until(() => bootstrapNode.identity()?.phase === 'founding', 'it takes joiners')
    for (let i = 0; i < 20; i++) await world.next()
    bootstrapNode.disk.fail({ operation: 'sync', code: 'EIO' })
    startAll(world)
    await world.until(() => bootstrapNode.process!.error !== undefined, 'it fails')
    expect(bootstrapNode.process!.error).toMatchObject({ code: 'EIO' })
    for (let i = 0; i < 1_000; i++) await world.next()
    expect(bootstrapNode.identity()).toMatchObject({ phase: 'founding', places: [] })
  })
})

describe('a bootstrap node that needs evidence', () => {
  const others = init(1, 4_000, 'others')

  it('waits as long as it is alone', async () => {
    const world = new BootstrapSimulation({ seed: 1, machines: 1 })
    const process = world.machines[0]!.start(others)
    await world.until(() => world.clock.now() >= 600_000, 'a long time has passed')
    expect(world.machines[0]!.identity()).toMatchObject({ phase: 'founding', places: [] })
    expect(process.error).toBeUndefined()
  })

  it('creates a cluster once an empty node asks, if all known addresses belong to empty nodes', async () => {
    const world = new BootstrapSimulation({ seed: 1, machines: 3 })
    const [bootstrapNode, second, third] = world.machines as [
      SimulatedBootstrapMachine,
      SimulatedBootstrapMachine,
      SimulatedBootstrapMachine,
    ]
    bootstrapNode.start(others)
    second.start(join(bootstrapNode.address, third.address))
    await world.until(() => world.clock.now() >= 60_000, 'a while has passed')
    expect(bootstrapNode.identity()?.phase).toBe('founding')
    third.start(join(bootstrapNode.address))
    await untilAllAreMembers(world)
    expectOneCluster(world)
  })

  it('does not bootstrap a cluster with another empty node while a former member is down', async () => {
    const world = new BootstrapSimulation({ seed: 1, machines: 3 })
    const [bootstrapNode, second, third] = world.machines as [
      SimulatedBootstrapMachine,
      SimulatedBootstrapMachine,
      SimulatedBootstrapMachine,
    ]
    await bootstrapTwo(world, third, second)
    third.crash('all')
    second.replaceDisk()
    bootstrapNode.start(others)
    second.start(join(bootstrapNode.address, third.address))
    await world.until(() => world.clock.now() >= 30_000, 'a while has passed')
    bootstrapNode.crash('all')
    bootstrapNode.start(others)
    await world.until(() => world.clock.now() >= 60_000, 'a while has passed')
    third.start(none)
    await world.until(() => world.clock.now() >= 90_000, 'a while has passed')
    expect(world.identities().map((identity) => identity?.phase)).toEqual(['founding', 'joining', 'founded'])
    const ids = [4, 5]
    third.process!.bootstrap.admitWith(() => Promise.resolve(ids.shift()!))
    await untilAllAreMembers(world)
    expect(new Set(world.machines.map(({ process }) => process!.member!.clusterId)).size).toBe(1)
  })
})

describe('a shared --join list', () => {
  const ADDRESSES = [1, 2, 3].map((i) => `node-${i}:7100`)
  /** The first node is the bootstrap node. */
  const listed = (at: number): BootstrapConfig => {
    const addresses = ADDRESSES.filter((_, i) => i !== at)
    return at > 0
      ? { kind: 'join', addresses }
      : ({ ...init(3, 0, 'list'), kind: 'init', addresses } as BootstrapConfig)
  }

  it('bootstraps one cluster once all its nodes are up', async () => {
    const world = new BootstrapSimulation({ seed: 1, machines: 3 })
    for (const at of [0, 1]) world.machines[at]!.start(listed(at))
    await world.until(() => world.clock.now() >= 20_000, 'a while has passed')
    expect(world.identities().map((identity) => identity?.phase)).toEqual(['founding', 'joining', undefined])
    world.machines[2]!.start(listed(2))
    await untilAllAreMembers(world)
    expectOneCluster(world)
  })

  it('lets any node rejoin the cluster with a new disk', async () => {
    for (const victim of [0, 1, 2]) {
      const world = new BootstrapSimulation({ seed: victim, machines: 3 })
      for (const at of [0, 1, 2]) world.machines[at]!.start(listed(at))
      await untilAllAreMembers(world)
      const { clusterId } = world.machines[(victim + 1) % 3]!.process!.member!
      const machine = world.machines[victim]!
      machine.replaceDisk()
      for (const { process } of world.machines) process?.bootstrap.admitWith(() => Promise.resolve(4))
      machine.start(listed(victim))
      await untilAllAreMembers(world)
      expect(machine.process!.member).toMatchObject({ clusterId, nodeId: 4 })
    }
  })

  it('yields to a bootstrap node that was started with --init', async () => {
    const world = new BootstrapSimulation({ seed: 1, machines: 3 })
    world.machines[0]!.start(listed(0))
    world.machines[1]!.start(listed(1))
    world.machines[2]!.start(init(3))
    await untilAllAreMembers(world)
    const identities = world.machines.map(({ process }) => process!.member!)
    expect(new Set(identities.map(({ clusterId }) => clusterId)).size).toBe(1)
    expect(identities[2]!.nodeId).toBe(1)
  })
})

it('there is only one cluster as long as one member keeps its disk', async () => {
  const machines = 4
  for (let seed = 1; seed <= 10; seed++) {
    const world = new BootstrapSimulation({ seed, machines })
    const addresses = world.machines.map(({ address }) => address)
    const flagsOf = (at: number): BootstrapConfig => {
      const others = addresses.filter((_, i) => i !== at)
      if (at > 0) return join(...others)
      if (seed % 2 === 0) return init(1, 4_000, 'others')
      return { ...{ kind: 'init', nodes: machines, ranges: 4, evidence: 'list', listenMs: 0 }, addresses: others }
    }
    const ids = new Map<string, number>()
    const admit = (token: string): Promise<number> => {
      if (!ids.has(token)) ids.set(token, 5 + ids.size)
      return Promise.resolve(ids.get(token)!)
    }
    const members = (): SimulatedBootstrapMachine[] =>
      world.machines.filter((machine) => machine.identity()?.phase === 'founded')
    for (let event = 0; event < 1_500; event++) {
      for (const { process } of world.machines) if (process?.member !== undefined) process.bootstrap.admitWith(admit)
      const at = world.random.below(machines)
      const machine = world.machines[at]!
      const chance = world.random.below(200)
      if (chance === 0) machine.crash('all')
      else if (chance === 1 && members().some((member) => member !== machine)) {
        machine.replaceDisk()
      } else if (chance < 6 && machine.process === undefined) machine.start(flagsOf(at))
      await world.next()
      const clusters = new Set(members().map((member) => clusterOf(member.identity())))
      expect(clusters.size, `seed ${seed}, event ${event}`).toBeLessThan(2)
    }
    for (const [at, machine] of world.machines.entries()) if (machine.process === undefined) machine.start(flagsOf(at))
    // A bootstrap node without addresses relies on probes, which this simulation does not send.
    const expected = seed % 2 === 0 ? machines - 1 : machines
    for (let event = 0; event < 3_000 && members().length < expected; event++) {
      for (const { process } of world.machines) if (process?.member !== undefined) process.bootstrap.admitWith(admit)
      await world.next()
    }
    expect(members().length, `seed ${seed}`).toBeGreaterThanOrEqual(expected)
  }
})

function clusterOf(identity: Identity | undefined): string | undefined {
  return identity?.phase === 'founded' ? identity.document.clusterId : undefined
}

describe('wrong flags', () => {
  const wrong: BootstrapConfig[] = [init(1), init(3), join('node-2:7100'), join('nobody:1'), none]

  it('never create a second cluster at a restart during bootstrap', async () => {
    const operations = await countOperations()
    for (const [victim, count] of operations.entries()) {
      for (let at = 1; at <= count; at += 2) {
        const world = new BootstrapSimulation({ seed: at, machines: 3 })
        startAll(world)
        const machine = world.machines[victim]!
        await world.until(() => machine.operations >= at, `operation ${at}`)
        machine.crash(new SeededRandom(at))
        // Without an identity this would be a first start, where flags do count.
        if (machine.identity() !== undefined) {
          machine.start(wrong[(at >> 1) % wrong.length]!)
          for (let i = 0; i < 400; i++) await world.next()
          machine.crash('all')
        }
        startAll(world)
        await untilAllAreMembers(world)
        expectOneCluster(world)
      }
    }
  })

  it('are ignored and logged when a member restarts', async () => {
    const world = new BootstrapSimulation({ seed: 1, machines: 3 })
    startAll(world)
    await untilAllAreMembers(world)
    const { clusterId } = world.machines[0]!.process!.member!
    for (const machine of world.machines) {
      for (const flags of wrong) {
        machine.crash('all')
        const process = machine.start(flags)
        await world.until(() => process.member !== undefined, 'it is a member')
        expect(process.member!.clusterId).toBe(clusterId)
        expect(process.events.includes('init-ignored')).toBe(flags.kind === 'init')
      }
    }
  })

  it('that name another cluster do not stop a node that has its document', async () => {
    const world = new BootstrapSimulation({ seed: 1, machines: 4 })
    const [bootstrapNode, second, third, alone] = world.machines as [
      SimulatedBootstrapMachine,
      SimulatedBootstrapMachine,
      SimulatedBootstrapMachine,
      SimulatedBootstrapMachine,
    ]
    const other = alone.start(init(1))
    await world.until(() => other.member !== undefined, 'the other cluster is bootstrapped')
    bootstrapNode.start(FLAGS[0]!)
    second.start(join(bootstrapNode.address))
    third.start(join(bootstrapNode.address))
    await world.until(() => third.identity()?.phase === 'prepared', 'it has the document')
    third.crash('all')
    third.start(join(alone.address))
    const members = [bootstrapNode, second, third]
    await world.until(() => members.every(({ process }) => process!.member !== undefined), 'the three are members')
    expect(third.process!.member!.clusterId).toBe(bootstrapNode.process!.member!.clusterId)
    expect(third.process!.member!.clusterId).not.toBe(other.member!.clusterId)
  })

  it('do not keep a bootstrap node with a new disk from rejoining its former cluster', async () => {
    for (const [nodes, evidence] of [
      [1, 'none'],
      [1, 'others'],
      [3, 'none'],
    ] as const) {
      const world = new BootstrapSimulation({ seed: 1, machines: 5 })
      const [bootstrapNode, member, former, ...strangers] = world.machines
      await bootstrapTwo(world, member!, former!)
      former!.crash('all')
      const process = bootstrapNode!.start(init(nodes, 4_000, evidence))
      // These empty nodes would be enough to bootstrap a second cluster.
      for (const stranger of strangers) stranger.start(join(bootstrapNode!.address))
      const seek = (clusterId: string | undefined, seeks?: number) => {
        const question = { token: '0'.repeat(32), clusterId, ...(seeks && { seeks }), peerAddress: member!.address }
        return process.bootstrap.onOneShot(encodeJoinMessage({ ...question, httpAddress: '', locality: '' }))
      }
      // A node that merely has a wrong address does not set `seeks`.
      await expect(world.clock.run(seek('b'.repeat(32)))).rejects.toMatchObject({ code: 'JOIN_REFUSED' })
      const after = world.clock.now()
      await world.until(() => world.clock.now() >= after + 3_000, 'members have found it')
      const { clusterId } = member!.process!.member!
      await world.clock.run(seek(clusterId, 2))
      await world.until(() => world.clock.now() >= after + 10_000, 'a while has passed')
      expect([bootstrapNode!, ...strangers].map((machine) => machine.identity()?.phase)).toEqual([
        'founding',
        'joining',
        'joining',
      ])
      member!.process!.bootstrap.admitWith(() => Promise.resolve(3))
      await world.until(() => process.member !== undefined, 'it joins')
      expect(process.member).toMatchObject({ clusterId, nodeId: 3, replicasCreated: true })
    }
  })

  it('in another cluster do not stop a member that gets its probes', async () => {
    const world = new BootstrapSimulation({ seed: 1, machines: 1 })
    const process = world.machines[0]!.start(init(1, 4_000))
    await world.until(() => process.member !== undefined, 'it is a member')
    expect(world.clock.now()).toBeGreaterThanOrEqual(4_000)
    const question = { token: '0'.repeat(32), clusterId: 'a'.repeat(32), seeks: 1, peerAddress: 'member:1' }
    const asked = process.bootstrap.onOneShot(encodeJoinMessage({ ...question, httpAddress: '', locality: '' }))
    await expect(world.clock.run(asked)).rejects.toMatchObject({ code: 'JOIN_REFUSED' })
    await world.clock.run(process.bootstrap.markReplicasCreated())
  })

  it('with overlong values are rejected before anything is written', async () => {
    const world = new BootstrapSimulation({ seed: 1, machines: 1 })
    world.localityOf = () => 'rack=x'.repeat(1_000)
    const process = world.machines[0]!.start(init(1))
    await world.until(() => process.error !== undefined, 'it is refused')
    expect(process.error).toMatchObject({ code: 'CONFIG_INVALID' })
    expect(world.machines[0]!.identity()).toBeUndefined()
  })

  it('on an empty directory cause an error that says what to do', async () => {
    const world = new BootstrapSimulation({ seed: 1, machines: 1 })
    const process = world.machines[0]!.start(none)
    await world.until(() => process.error !== undefined, 'it is refused')
    expect(process.error).toBeInstanceOf(CordilleraError)
    expect(process.error).toMatchObject({ code: 'CONFIG_INVALID', message: expect.stringContaining('--init') })
    expect(world.machines[0]!.identity()).toBeUndefined()
  })
})

/** A cluster of two that does not admit nodes yet. */
async function bootstrapTwo(
  world: BootstrapSimulation,
  first: SimulatedBootstrapMachine,
  second: SimulatedBootstrapMachine,
): Promise<void> {
  const members = [first.start(init(2)), second.start(join(first.address))]
  await world.until(() => members.every(({ member }) => member !== undefined), 'two are members')
}

/** Counts the disk operations of each machine in a run without faults. */
async function countOperations(): Promise<number[]> {
  const world = new BootstrapSimulation({ seed: 1, machines: 3 })
  startAll(world)
  await untilAllAreMembers(world)
  return world.machines.map(({ operations }) => operations)
}

function hasSlots(bootstrapNode: SimulatedBootstrapMachine, count: number): boolean {
  const identity = bootstrapNode.identity()
  return identity?.phase === 'founding' && identity.places.length === count
}

/** The incarnation of a node never decreases. */
function expectCountedUp(
  machine: SimulatedBootstrapMachine,
  incarnations: Map<SimulatedBootstrapMachine, number>,
): void {
  const incarnation = machine.process?.member?.incarnation
  if (incarnation === undefined) return
  expect(incarnation).toBeGreaterThanOrEqual(incarnations.get(machine) ?? 0)
  incarnations.set(machine, incarnation)
}
