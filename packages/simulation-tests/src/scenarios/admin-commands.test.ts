import { keyspacePrefix } from '@cordillera/ranges'
import { RpcEndpoint } from '@cordillera/rpc'
import { beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import { SimulatedCluster } from '../simulated-cluster.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'

let cluster: SimulatedCluster

const placement = (machine = 0) => cluster.machines[machine]!.node!.placement
const settle = <T>(promise: Promise<T>) => cluster.settle(promise, 20_000)
const voters = () =>
  new Map(
    cluster.machines.flatMap(({ replicas }) =>
      replicas
        .filter(({ core }) => core.role === 'leader')
        .map(({ descriptor }) => {
          return [descriptor.rangeId, descriptor.replicas.filter(({ type }) => type === 'voter').length] as const
        }),
    ),
  )

async function outcomeOf(command: Promise<{ readonly state: string }>): Promise<string> {
  return command.then(
    ({ state }) => state,
    (error) => `${error.code}: ${error.message}`,
  )
}

async function operate(request: Parameters<ReturnType<typeof placement>['startOperator']>[0]) {
  const { operatorId } = await settle(placement(3).startOperator(request))
  return settle(placement().awaitOperator(operatorId, 15_000))
}

beforeEach(async () => {
  cluster = new SimulatedCluster({ seed: 5, runTurns: eventLoopTurns, nodes: 3, late: 1, ranges: 3 })
  cluster.startAll()
  expect(await cluster.clock.runUntil(() => cluster.isReady(), 30_000)).toBe(true)
  cluster.machines[3]!.start()
  const isPresent = () => cluster.machines[3]!.node?.isReady() === true
  expect(await cluster.clock.runUntil(isPresent, 30_000)).toBe(true)
  await cluster.clock.run(10_000)
})

describe('a decommission', () => {
  it('is refused if a concurrent one leaves only three nodes', async () => {
    const [one, other] = cluster.machines.slice(1, 3).map(({ node }) => node!.identity.nodeId)
    const commands = [
      placement(0).startOperator({ kind: 'decommission', nodeId: one! }),
      placement(3).startOperator({ kind: 'decommission', nodeId: other! }),
    ]
    const outcomes = (await settle(Promise.all(commands.map(outcomeOf)))).sort()
    expect(outcomes).toEqual([
      expect.stringContaining('3 replicas on 3 nodes: add a node or lower the replicas setting'),
      expect.stringMatching(/^(running|done)$/),
    ])
    await cluster.clock.run(30_000)
    expect([...voters().values()].every((count) => count === 3)).toBe(true)
    expect(cluster.failures).toEqual([])
  })

  it('is undone by recommission, but not by drain or undrain', async () => {
    const [nodeId] = cluster.machines.slice(1, 2).map(({ node }) => node!.identity.nodeId)
    await settle(placement().startOperator({ kind: 'decommission', nodeId: nodeId! }))
    for (const kind of ['drain', 'undrain'] as const) {
      const outcome = await settle(outcomeOf(placement().startOperator({ kind, nodeId: nodeId! })))
      expect(outcome).toMatch(/^CONFLICT: node \d is decommission(ing|ed): recommission it first$/)
    }
    expect(await settle(outcomeOf(placement().startOperator({ kind: 'recommission', nodeId: nodeId! })))).toBe(
      'running',
    )
  })
})

describe('an operator that waits for a lost node', () => {
  it.each(['transfer-leader', 'change-replicas', 'merge'] as const)(
    'does not hold up a decommission: %s',
    async (kind) => {
      const { ranges } = await settle(cluster.machines[0]!.node!.ranges({}))
      const { rangeId, replicas } = ranges.find((range) => range.rangeId === 2)!
      const holders = replicas.map(({ nodeId }) => nodeId)
      const lost = cluster.machines.findLast(
        ({ node }) => holders.includes(node!.identity.nodeId) !== (kind === 'change-replicas'),
      )!
      const { nodeId } = lost.node!.identity
      const survivor = placement(cluster.machines.findIndex((machine) => machine !== lost))
      lost.crash('killed')
      await cluster.clock.run(10_000)
      const request = kind === 'change-replicas' ? { kind, rangeId, add: nodeId } : { kind, rangeId, nodeId }
      const stuck = await settle(survivor.startOperator(request))
      await cluster.clock.run(10_000)
      const leaving = await settle(survivor.startOperator({ kind: 'decommission', nodeId }))
      const ends = [stuck, leaving].map(({ operatorId }) => survivor.awaitOperator(operatorId, 60_000))
      expect((await cluster.settle(Promise.all(ends), 61_000)).map(({ state }) => state)).toEqual(['cancelled', 'done'])
    },
  )
})

describe('an operator that waits for a node that is down', () => {
  it.each(['transfer-leader', 'change-replicas', 'merge'] as const)(
    'keeps waiting, until it holds up the drain of another node: %s',
    async (kind) => {
      await settle(placement().setSettings({ placementEnabled: false }))
      const { ranges } = await settle(cluster.machines[0]!.node!.ranges({}))
      const { rangeId, replicas, leader } = ranges.find((range) => range.rangeId === 2)!
      const holders = replicas.map(({ nodeId }) => nodeId)
      const down = cluster.machines.findLast(({ node }) => {
        const { nodeId } = node!.identity
        return nodeId !== leader && holders.includes(nodeId) !== (kind === 'change-replicas')
      })!
      const { nodeId } = down.node!.identity
      const survivor = placement(cluster.machines.findIndex((machine) => machine !== down))
      down.crash('killed')
      await cluster.clock.run(10_000)
      const request = kind === 'change-replicas' ? { kind, rangeId, add: nodeId } : { kind, rangeId, nodeId }
      const stuck = await settle(survivor.startOperator(request))
      expect(await settle(survivor.awaitOperator(stuck.operatorId, 10_000))).toMatchObject({
        state: 'running',
        step: `waiting for node ${nodeId}, which does not answer`,
      })
      const drain = await settle(survivor.startOperator({ kind: 'drain', nodeId: leader! }))
      const ends = [stuck, drain].map(({ operatorId }) => outcomeOf(survivor.awaitOperator(operatorId, 60_000)))
      expect(await cluster.settle(Promise.all(ends), 61_000)).toEqual(['cancelled', 'done'])
      const { step } = await settle(survivor.awaitOperator(stuck.operatorId, 1_000))
      expect(step).toBe(`cancelled because it needs node ${nodeId}, which is down, and would hold up a drain`)
    },
  )
})

describe('a move', () => {
  it('loses its learner soon after it is cancelled, without waiting for the back-off', async () => {
    await settle(placement().setSettings({ balanceTolerance: 1_000 }))
    const { ranges } = await settle(cluster.machines[0]!.node!.ranges({}))
    const { rangeId, replicas, leader } = ranges.find((range) => range.rangeId === 2)!
    const remove = replicas.find(({ nodeId }) => nodeId !== leader)!.nodeId
    const leading = cluster.machines.find(({ node }) => node!.identity.nodeId === leader)!
    const target = cluster.machines.find(({ descriptors }) => descriptors.every((one) => one.rangeId !== rangeId))!
    const add = target.node!.identity.nodeId
    const hasLearner = () =>
      leading.descriptors.find((one) => one.rangeId === rangeId)!.replicas.some(({ type }) => type === 'learner')
    target.crash('killed')
    await cluster.clock.run(10_000)
    const admin = leading.node!.placement
    const { operatorId } = await settle(admin.startOperator({ kind: 'change-replicas', rangeId, add, remove }))
    expect(await cluster.clock.runUntil(hasLearner, 5_000)).toBe(true)
    await settle(admin.cancelOperator(operatorId))
    expect(await cluster.clock.runUntil(() => !hasLearner(), 15_000)).toBe(true)
  })

  it('fails if a repair replaces its source meanwhile', async () => {
    await settle(placement().setSettings({ placementEnabled: false }))
    const { ranges } = await settle(cluster.machines[0]!.node!.ranges({}))
    const { rangeId, replicas, leader } = ranges.find((range) => range.rangeId === 2)!
    const { replicaId, nodeId: remove } = replicas.find(({ nodeId }) => nodeId !== leader)!
    const source = cluster.nodes().find(({ identity }) => identity.nodeId === remove)!
    const target = cluster.machines.find(({ descriptors }) => descriptors.every((one) => one.rangeId !== rangeId))!
    const add = target.node!.identity.nodeId
    const canReach = vi.spyOn(RpcEndpoint.prototype, 'canReach')
    onTestFinished(() => canReach.mockRestore())
    target.crash('killed')
    await cluster.clock.run(10_000)
    const { operatorId } = await settle(
      source.placement.startOperator({ kind: 'change-replicas', rangeId, add, remove }),
    )
    const rpc = (canReach.mock.contexts as RpcEndpoint[]).find(({ self }) => self === remove)!
    await settle(rpc.onRpc(leader!, 'quarantine', { rangeId, replicaId }))
    const { state, error } = await settle(source.placement.awaitOperator(operatorId, 15_000))
    expect([state, error?.detail]).toEqual(['failed', expect.stringContaining('a repair has replaced')])
  })
})

describe('a repeated decommission', () => {
  it('succeeds without emptying the node again', async () => {
    const { nodeId } = cluster.machines[1]!.node!.identity
    const decommission = async () => {
      const { operatorId } = await placement().startOperator({ kind: 'decommission', nodeId })
      return (await placement().awaitOperator(operatorId, 60_000)).state
    }
    expect(await cluster.settle(decommission(), 61_000)).toBe('done')
    const isGone = () => cluster.machines.some(({ node }) => node?.driver.decommissioned().includes(nodeId) === true)
    let [state, wasThere] = ['', !isGone()]
    decommission().then((end) => {
      state = end
    })
    const isOver = () => {
      wasThere ||= !isGone()
      return state !== ''
    }
    expect(await cluster.clock.runUntil(isOver, 30_000)).toBe(true)
    expect([state, wasThere]).toEqual(['done', false])
  })
})

describe('a drain', () => {
  it('moves the leaders even if placement is off', async () => {
    await settle(placement().setSettings({ placementEnabled: false }))
    const leaders = async () => (await settle(cluster.machines[0]!.node!.ranges({}))).ranges.map(({ leader }) => leader)
    const nodeId = (await leaders())[0]!
    const { operatorId } = await settle(placement().startOperator({ kind: 'drain', nodeId }))
    expect(await settle(outcomeOf(placement().awaitOperator(operatorId, 15_000)))).toBe('done')
    expect(await leaders()).not.toContain(nodeId)
  })

  it('is refused if no other node could take over as leader', async () => {
    await settle(placement(3).setSettings({ placementEnabled: false }))
    const { ranges } = await settle(cluster.machines[0]!.node!.ranges({}))
    const nodes = ranges.find(({ rangeId }) => rangeId === 1)!.replicas.map(({ nodeId }) => nodeId)
    const drain = (nodeId: number) => settle(outcomeOf(placement().startOperator({ kind: 'drain', nodeId })))
    expect(await drain(nodes[0]!)).toBe('running')
    expect(await drain(nodes[1]!)).toBe('running')
    expect(await drain(nodes[2]!)).toMatch(/^CONFLICT: no other node could lead ranges? 1/)
    expect(await settle(outcomeOf(placement().startOperator({ kind: 'undrain', nodeId: nodes[0]! })))).toBe('running')
  })
})

describe('an undrain', () => {
  it('ends only when the node is ready, even if the placement driver moves meanwhile', async () => {
    await settle(placement().setSettings({ placementEnabled: false }))
    const { ranges } = await settle(cluster.machines[0]!.node!.ranges({}))
    const { leader, replicas } = ranges.find(({ rangeId }) => rangeId === 1)!
    const node = cluster.machines[3]!.node!
    const { nodeId } = node.identity
    const successor = replicas.find((replica) => replica.nodeId !== leader && replica.nodeId !== nodeId)!.nodeId
    await settle(placement().startOperator({ kind: 'drain', nodeId }))
    expect(await cluster.clock.runUntil(() => node.whyUnready() !== undefined, 5_000)).toBe(true)
    const { operatorId } = await settle(placement().startOperator({ kind: 'undrain', nodeId }))
    await settle(placement().startOperator({ kind: 'transfer-leader', rangeId: 1, nodeId: successor }))
    expect(await settle(outcomeOf(placement().awaitOperator(operatorId, 15_000)))).toBe('done')
    expect(node.whyUnready()).toBeUndefined()
  })
})

describe('a draining node', () => {
  it('gets no replicas or leaderships, and the error suggests undrain', async () => {
    await settle(placement(3).setSettings({ placementEnabled: false }))
    const { ranges } = await settle(cluster.machines[0]!.node!.ranges({}))
    const range = ranges.find(({ rangeId, replicas }) => rangeId !== 1 && replicas.length === 3)!
    const held = range.replicas.map(({ nodeId }) => nodeId)
    const free = cluster.machines.map(({ node }) => node!.identity.nodeId).find((id) => !held.includes(id))!
    const follower = held.find((nodeId) => nodeId !== range.leader)!
    for (const nodeId of [free, follower]) {
      await settle(placement().startOperator({ kind: 'drain', nodeId }))
    }
    const { rangeId } = range
    const moves = [
      placement().startOperator({ kind: 'change-replicas', rangeId, add: free, remove: follower }),
      placement().startOperator({ kind: 'transfer-leader', rangeId, nodeId: follower }),
    ]
    expect(await settle(Promise.all(moves.map(outcomeOf)))).toEqual([
      `CONFLICT: node ${free} is draining: undrain it first`,
      `CONFLICT: node ${follower} is draining: undrain it first`,
    ])
  })
})

describe('a repeated change of replicas', () => {
  it('succeeds only if all that it asks for holds', async () => {
    await settle(placement().setSettings({ rebalancePausedUntilMs: 9e15 }))
    const holders = async () => {
      const { ranges } = await settle(cluster.machines[0]!.node!.ranges({}))
      return ranges.find(({ rangeId }) => rangeId === 2)!.replicas.map(({ nodeId }) => nodeId)
    }
    const before = await holders()
    const add = cluster.nodes().find(({ identity }) => !before.includes(identity.nodeId))!.identity.nodeId
    const remove = before[0]!
    const change = (nodes: object) => outcomeOf(operate({ kind: 'change-replicas', rangeId: 2, ...nodes }))
    const steps = []
    for (const nodes of [{ add, remove }, { add, remove }, { add }, { remove }]) {
      const { state, step } = await operate({ kind: 'change-replicas', rangeId: 2, ...nodes })
      expect(state).toBe('done')
      steps.push(step)
    }
    expect(steps).toEqual([
      'done',
      `nothing to do: range 2 already has a replica on node ${add}, and none on node ${remove}`,
      `nothing to do: range 2 already has a replica on node ${add}`,
      `nothing to do: range 2 has no replica on node ${remove}`,
    ])
    expect(await change({ add, remove: before[1] })).toMatch(/^CONFLICT/)
    expect(await change({ add, remove: 99 })).toMatch(/^NOT_FOUND/)
    await cluster.clock.run(3_000)
    expect(new Set(await holders())).toEqual(new Set([...before.slice(1), add]))
    expect(cluster.failures).toEqual([])
  })
})

it('a repeated transfer, drain or undrain says that it had nothing to do', async () => {
  await settle(placement().setSettings({ rebalancePausedUntilMs: 9e15 }))
  const { ranges } = await settle(cluster.machines[0]!.node!.ranges({}))
  const { leader, replicas } = ranges.find(({ rangeId }) => rangeId === 2)!
  const { nodeId } = replicas.find((replica) => replica.nodeId !== leader)!
  for (const request of [{ kind: 'transfer-leader', rangeId: 2 }, { kind: 'drain' }, { kind: 'undrain' }] as const) {
    expect((await operate({ nodeId, ...request })).step).toBe('done')
    expect((await operate({ nodeId, ...request })).step).toMatch(`nothing to do: node ${nodeId} `)
  }
})

describe('a split at an existing boundary', () => {
  it('pins the boundary of a scatter', async () => {
    const key = 'default\x001'
    await settle(cluster.machines[0]!.node!.presplitter.scatter({ keys: [key] }))
    const codes = async () => (await settle(placement().explain(2))).decisions.map(({ code }) => code)
    const { rangeId, goal } = await operate({ kind: 'split', rangeId: 2, key })
    expect(goal?.right, 'no new range').toBe(rangeId)
    await settle(placement().setSettings({ rangeMergeCooldownMs: 10_000 }))
    await cluster.clock.run(20_000)
    expect(await codes()).toContain('PINNED_BOUNDARY')
  })

  it('has the result of the first split, from either side', async () => {
    const cut = (rangeId: number) => operate({ kind: 'split', rangeId, key: 'default\x001' })
    const result = (await cut(2)).result as { left: number; right: number }
    for (const rangeId of [result.left, result.right])
      expect(await cut(rangeId)).toMatchObject({ state: 'done', result })
    const outside = placement().startOperator({ kind: 'split', rangeId: 2, key: 'default\x002' })
    expect(await settle(outcomeOf(outside))).toMatch(
      /^BAD_REQUEST: the key in keyspace default is outside range 2; range \d+ holds it$/,
    )
  })
})

describe('a merge that names a range version', () => {
  it('is refused when repeated', async () => {
    const rangeId = 2
    const { ranges } = await settle(cluster.machines[0]!.node!.ranges({}))
    const { version } = ranges.find((range) => range.rangeId === rangeId)!.epoch
    const merge = () => placement().startOperator({ kind: 'merge', rangeId, version })
    const { operatorId } = await settle(merge())
    await settle(placement().awaitOperator(operatorId, 15_000))
    expect(await settle(outcomeOf(merge()))).toBe('CONFLICT: range 2 is at version 3, not 1: it has split or merged')
  })

  it('is refused if the right neighbour changes while it waits', async () => {
    await settle(placement().startOperator({ kind: 'merge', rangeId: 3 }))
    const merge = (rightVersion: number) => ({ kind: 'merge', rangeId: 2, version: 1, rightVersion }) as const
    expect(await settle(outcomeOf(placement(3).startOperator(merge(1))))).toMatch(/^CONFLICT: range 3 is at version/)
    await cluster.clock.run(10_000)
    expect((await operate(merge(3))).state).toBe('done')
  })
})

it('a scatter lists each of its splits once, also under the next driver', async () => {
  const { presplitter } = cluster.machines[3]!.node!
  const keys = [...'abc'].map((key) => `${keyspacePrefix('default')}~${key}`)
  for (const _ of [1, 2]) await settle(presplitter.scatter({ keys }))
  const { leader, replicas } = (await settle(cluster.machines[0]!.node!.ranges({}))).ranges[0]!
  const { nodeId } = replicas.find((replica) => replica.nodeId !== leader)!
  await operate({ kind: 'transfer-leader', rangeId: 1, nodeId })
  const splits = (await settle(placement().operators())).filter(({ kind }) => kind === 'split')
  expect(splits.map(({ goal, state, reason }) => `${goal?.key} ${state} ${reason.split(':')[0]}`).sort()).toEqual([
    '~a done scatter',
    '~b done scatter',
    '~c done scatter',
  ])
})

describe('settings', () => {
  it('take effect as soon as they are acknowledged', async () => {
    await settle(placement(3).setSettings({ replicas: 1 }))
    const nodeId = cluster.machines[1]!.node!.identity.nodeId
    // With the old replica count, the second decommission would fail for lack of nodes.
    await settle(placement(3).startOperator({ kind: 'decommission', nodeId }))
    await settle(placement(3).setSettings({ placementEnabled: false }))
    const other = cluster.machines[2]!.node!.identity.nodeId
    const outcome = await settle(outcomeOf(placement().startOperator({ kind: 'decommission', nodeId: other })))
    expect(outcome).toContain('placementEnabled is off')
  })
})

describe('a pause of rebalancing', () => {
  it('neither begins nor ends with a scatter, and may be absurdly long', async () => {
    const { presplitter, health } = cluster.machines[0]!.node!
    for (const [at, pause] of [null, { until: null }].entries()) {
      await settle(placement().setSettings({ rebalancePausedUntilMs: pause ? 9e15 : 0 }))
      const keys = [...'abcdefgh'].map((key) => `${keyspacePrefix('default')}~${at}${key}`)
      expect(await settle(presplitter.scatter({ keys }))).toBe(true)
      expect(await settle(health.rebalances.status())).toMatchObject({ balanced: false, pause })
      await cluster.clock.run(5_000)
      const status = await settle(health.rebalances.status())
      expect(status.pause).toEqual(pause)
      expect(status.blockers.map(({ code }) => code)).not.toContain('scattering')
    }
  })

  it('survives a restart of all nodes, lets a decommission finish, and ends on time', async () => {
    const isPaused = async () => (await settle(placement().explain(2))).decisions.some(({ code }) => code === 'PAUSED')
    const endMs = cluster.clock.now() + 90_000
    await settle(placement(3).setSettings({ rebalancePausedUntilMs: Math.round(cluster.clock.wallMs()) + 90_000 }))
    expect(await isPaused()).toBe(true)
    const { nodeId } = cluster.machines[3]!.node!.identity
    const { operatorId } = await settle(placement().startOperator({ kind: 'decommission', nodeId }))
    expect(await settle(outcomeOf(placement().awaitOperator(operatorId, 19_000)))).toBe('done')
    const back = await settle(placement().startOperator({ kind: 'recommission', nodeId }))
    await settle(placement().awaitOperator(back.operatorId, 19_000))
    for (const machine of cluster.machines) machine.crash('killed')
    for (const machine of cluster.machines) machine.start()
    await cluster.clock.run(endMs - 5_000 - cluster.clock.now())
    expect(await isPaused()).toBe(true)
    expect(cluster.machines[3]!.replicas).toHaveLength(0)
    expect(await cluster.clock.runUntil(() => cluster.machines[3]!.replicas.length > 0, 10_000)).toBe(true)
    expect(await isPaused()).toBe(false)
  })
})

describe('removing a replica', () => {
  it('fails if the remaining replicas have no reachable majority', async () => {
    await settle(placement().setSettings({ placementEnabled: false }))
    const [, second, third] = cluster.machines
    third!.crash('killed')
    await cluster.clock.run(5_000)
    const { nodeId } = second!.node!.identity
    const range = second!.replicas.find(({ descriptor }) => {
      const nodes = descriptor.replicas.map((replica) => replica.nodeId)
      return descriptor.rangeId !== 1 && nodes.includes(nodeId) && nodes.some((id) => !isUp(id))
    })!.descriptor
    const command = { kind: 'change-replicas', rangeId: range.rangeId, remove: nodeId } as const
    const { operatorId } = await settle(placement().startOperator(command))
    const { state, error } = await settle(placement().awaitOperator(operatorId, 15_000))
    expect([state, error?.code]).toEqual(['failed', 'CONFLICT'])
    expect(error?.detail).toContain('no reachable majority')
    expect(voters().get(range.rangeId)).toBe(3)
  })
})

describe('a replica that was removed while its node was down', () => {
  it('is destroyed after the restart, even if all its former peers have left the range', async () => {
    await settle(placement(3).setSettings({ placementEnabled: false }))
    const [a, b, c, d] = cluster.machines.map(({ node }) => node!.identity.nodeId)
    const third = cluster.machines[2]!
    const { ranges } = await settle(cluster.machines[3]!.node!.ranges({}))
    const isOnFirstThree = ({ replicas }: (typeof ranges)[number]) => replicas.every(({ nodeId }) => nodeId !== d)
    const { rangeId } = ranges.find((range) => range.rangeId !== 1 && isOnFirstThree(range))!
    const done = async (command: { readonly add?: number; readonly remove?: number }) => {
      const request = { kind: 'change-replicas', rangeId, ...command } as const
      const { operatorId } = await settle(placement(3).startOperator(request))
      const { state, error } = await cluster.settle(placement(3).awaitOperator(operatorId, 60_000), 61_000)
      expect([command, state, error]).toEqual([command, 'done', undefined])
    }
    third.crash('killed')
    await cluster.clock.run(5_000)
    await done({ add: d!, remove: c! })
    await done({ remove: a! })
    await done({ remove: b! })
    third.start()
    const isCollected = () =>
      third.node !== undefined && third.replicas.every(({ descriptor }) => descriptor.rangeId !== rangeId)
    expect(await cluster.clock.runUntil(isCollected, 60_000)).toBe(true)
  })
})

function isUp(nodeId: number): boolean {
  return cluster.nodes().some((node) => node.identity.nodeId === nodeId)
}
