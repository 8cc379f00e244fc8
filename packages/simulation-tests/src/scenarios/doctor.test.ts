import type { Diagnosis, Finding } from '@cordillera/base'
import type { CordilleraNode } from '@cordillera/node'
import type { SimulatedClusterOptions, SimulatedNode } from '@cordillera/simulator'
import { expect, test } from 'vitest'
import { SimulatedCluster } from '../simulated-cluster.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'
import { PREFIX, put } from '../workloads/requests.js'

/** Each test causes an incident and reads the diagnosis. Repairs follow the runbook. */
class DoctorFixture extends SimulatedCluster {
  static async ready(options: Partial<SimulatedClusterOptions> = {}): Promise<DoctorFixture> {
    const world = new DoctorFixture({ seed: 1, runTurns: eventLoopTurns, ranges: 1, ...options })
    world.startAll()
    expect(await world.clock.runUntil(() => world.isReady(), 30_000)).toBe(true)
    return world
  }

  get first(): CordilleraNode {
    return this.nodes()[0]!
  }

  machine(nodeId: number): SimulatedNode {
    return this.machines.find(({ node }) => node?.identity.nodeId === nodeId)!
  }

  doctor(node = this.first): Promise<Diagnosis> {
    return this.settle(node.doctor(), 3_100)
  }

  /** Waits until the findings have exactly these codes, in this order. */
  async finds(...codes: Finding['code'][]): Promise<readonly Finding[]> {
    for (let second = 0; ; second++) {
      const { findings } = await this.doctor()
      if (findings.map(({ code }) => code).join() === codes.join()) return findings
      if (second === 40) expect.fail(`expected [${codes}], found ${JSON.stringify(findings, null, 1)}`)
      await this.clock.run(1_000)
    }
  }

  async staysHealthy(looks: number, stepMs: number): Promise<void> {
    for (let look = 0; look < looks; look++) {
      for (const node of this.nodes()) expect((await this.doctor(node)).findings).toEqual([])
      await this.clock.run(stepMs)
    }
  }

  command(request: Parameters<CordilleraNode['placement']['startOperator']>[0]): Promise<void> {
    return this.finish(this.first.placement.startOperator(request))
  }

  async finish(started: Promise<{ operatorId: number }>): Promise<void> {
    const { operatorId } = await this.settle(started, 60_000)
    const ended = await this.settle(this.first.placement.awaitOperator(operatorId, 60_000), 70_000)
    expect(ended).toMatchObject({ state: 'done' })
  }

  async join(...machines: SimulatedNode[]): Promise<void> {
    for (const machine of machines) machine.start()
    expect(await this.clock.runUntil(() => machines.every(({ node }) => node?.isReady()), 30_000)).toBe(true)
  }

  write(): Promise<number> {
    return this.settle(put(this.first, `${PREFIX}key`, 'value', this.clock.now() + 5_000, {}), 6_000)
  }

  cut(a: SimulatedNode, b: SimulatedNode): void {
    this.network.block(a.address, b.address)
    this.network.block(b.address, a.address)
  }
}

test.each([1, 3, 5])('%i nodes have no findings after a start, a split or a merge', async (nodes) => {
  const world = await DoctorFixture.ready({ seed: nodes, nodes })
  await world.staysHealthy(16, 500)
  await world.settle(world.first.placement.startOperator({ kind: 'split', rangeId: 2, key: `${PREFIX}m` }), 9_000)
  await world.staysHealthy(10, 5)
  await world.staysHealthy(6, 1_000)
  expect(await world.settle(world.first.cluster(), 3_100)).toMatchObject({ healthy: true, rangeCount: 3 })
  await world.command({ kind: 'merge', rangeId: 2 })
  await world.staysHealthy(3, 5)
})

test('leader transfers and a rolling restart are listed, but are not findings', async () => {
  const world = await DoctorFixture.ready()
  for (const nodeId of [1, 2, 3, 1, 2, 3]) await world.command({ kind: 'transfer-leader', rangeId: 2, nodeId })
  const { findings, leaderChanges } = await world.doctor()
  expect(findings).toEqual([])
  expect(leaderChanges[0]).toMatchObject({ rangeId: 2, leader: 3, kind: 'transfer' })
  for (const machine of world.machines) {
    machine.close()
    await world.clock.run(10_000)
    await world.join(machine)
    await world.staysHealthy(8, 1_000)
  }
})

test('a lost node is named, counts as missing, and is replaced', async () => {
  const world = await DoctorFixture.ready({ late: 1 })
  await world.clock.run(5_000)
  const lostAtMs = world.clock.wallMs()
  world.machine(3).crash('power-lost')
  expect(await world.doctor()).toMatchObject({ silent: [3], findings: [{ code: 'NODE_DOWN' }, {}] })
  await world.clock.run(20_000)
  const [down, short] = await world.finds('NODE_DOWN', 'UNDER_REPLICATED')
  expect(down).toMatchObject({ nodes: [3], next: expect.stringContaining('node decommission 3') })
  expect(Math.abs(Date.parse(down!.since!) - lostAtMs)).toBeLessThan(2_000)
  const missing = expect.stringMatching(/has 2 of 3 replicas: node 3 has been unreachable for [12]\d s/)
  expect(short).toMatchObject({ nodes: [3], ranges: [1, 2], cause: missing })
  const { decisions } = await world.settle(world.first.placement.explain(2), 9_000)
  expect(decisions[0]).toMatchObject({ code: 'REPLICA_MISSING', detail: missing })

  await world.join(world.machines[3]!)
  await world.command({ kind: 'decommission', nodeId: 3 })
  await world.staysHealthy(3, 1_000)
  for (const node of world.nodes()) expect(node.health.stats.linksDown).toBe(0)
})

test('a lost majority is found without the system range, and recovered', async () => {
  const world = await DoctorFixture.ready({ late: 2 })
  await world.write()
  for (const nodeId of [2, 3]) world.machine(nodeId).crash('killed')
  const [system, range] = await world.finds('SYSTEM_RANGE_DOWN', 'RANGE_NO_MAJORITY', 'NODE_DOWN', 'NODE_DOWN')
  expect(system).toMatchObject({ severity: 'critical', nodes: [2, 3], ranges: [1] })
  expect(range!.next).toMatch(/^start node 2 .* Only if .*: cordillera range recover --all --unsafe$/)

  await world.clock.run(15_000)
  for (const rangeId of [1, 2]) await world.finish(world.first.placement.recoverRange(rangeId, true))
  await world.write()
  await world.finds('NODE_DOWN', 'NODE_DOWN', 'UNDER_REPLICATED')
  await world.join(...world.machines.slice(3))
  for (const nodeId of [2, 3]) await world.command({ kind: 'decommission', nodeId })
  await world.finds()
})

test('a range whose elections time out has no leader', async () => {
  const world = await DoctorFixture.ready({ limits: { electionTimeoutTicks: 4, heartbeatIntervalTicks: 1 } })
  for (const machine of world.machines) machine.syncExtraMs = 900
  await world.clock.run(5_000)
  world.machines
    .find(({ replicas }) => replicas.some((one) => one.isReadyLeader && one.descriptor.rangeId === 2))!
    .crash('killed')
  await world.clock.run(8_000)
  const { findings } = await world.doctor()
  expect(findings[0]).toMatchObject({ code: 'RANGE_NO_LEADER', ranges: expect.arrayContaining([2]) })
})

test('a broken link is found although another node relays it', async () => {
  const world = await DoctorFixture.ready()
  world.cut(world.machine(2), world.machine(3))
  expect(await world.finds('LINK_DOWN')).toMatchObject([{ nodes: [2, 3] }])
  expect([1, 2, 3].map((nodeId) => world.machine(nodeId).node!.health.stats.linksDown)).toEqual([0, 1, 1])
  world.network.heal()
  await world.finds()
})

test.each<[string, RegExp, (world: DoctorFixture, machine: SimulatedNode) => void]>([
  ['pauses', /^The process of node 3 stood still for \d s\.$/, (_, machine) => machine.pause()],
  ['crashes', /^Node 3 restarted \d+ s ago\.$/, (_, machine) => machine.crash('killed')],
  [
    'broken links',
    /^Links to node 3 broke\.$/,
    (world, machine) => [1, 2].map((id) => world.cut(machine, world.machine(id))),
  ],
])('leaders that flap because of %s are blamed on that', async (name, cause, hit) => {
  const world = await DoctorFixture.ready()
  const machine = world.machine(3)
  for (let round = 0; round < 4; round++) {
    await world.finds()
    await world.command({ kind: 'transfer-leader', rangeId: 2, nodeId: 3 })
    await world.write()
    hit(world, machine)
    await world.clock.run(5_000)
    world.network.heal()
    machine.resume()
    machine.start()
    // Three breaks within a minute would cost the node its leaderships.
    await world.clock.run(name === 'broken links' ? 60_000 : 5_000)
  }
  const [unstable] = await world.finds('LEADERS_UNSTABLE')
  expect(unstable).toMatchObject({
    nodes: [3],
    ranges: expect.arrayContaining([2]),
    cause: expect.stringMatching(cause),
  })

  const bystander = world.machine(1)
  bystander.close()
  await world.clock.run(10_000)
  await world.join(bystander)
  expect(await world.finds('LEADERS_UNSTABLE')).toMatchObject([{ nodes: [3] }])
})

test('a node whose event loop keeps running late is overloaded, but one pause is harmless', async () => {
  const world = await DoctorFixture.ready()
  for (let round = 0; round < 20; round++) {
    if (round === 1) await world.staysHealthy(1, 0)
    world.machine(2).pause()
    await world.clock.run(350)
    world.machine(2).resume()
    await world.clock.run(50)
  }
  expect(await world.finds('NODE_OVERLOADED')).toMatchObject([
    { nodes: [2], next: expect.stringContaining('range hot') },
  ])
  await world.finds()
})

test('slow and stalled disks are told apart', async () => {
  const world = await DoctorFixture.ready()
  const machine = world.machine(2)
  machine.syncExtraMs = 840
  for (let i = 0; i < 10; i++) await world.write().then(() => world.clock.run(300))
  expect(await world.finds('DISK_SLOW')).toMatchObject([{ nodes: [2], cause: expect.stringMatching(/[89]4\d ms/) }])
  machine.stallSyncs()
  expect(await world.finds('DISK_STALLED')).toMatchObject([
    { nodes: [2], next: expect.stringContaining('node drain 2') },
  ])
  machine.heal()
  await world.finds()
})

test('a disk that keeps stalling is named between its stalls too, until they are long past', async () => {
  const world = await DoctorFixture.ready({ nodes: 1 })
  const machine = world.machine(1)
  for (let stall = 0; stall < 3; stall++) {
    await world.staysHealthy(1, 0)
    machine.stallSyncs()
    const written = put(world.first, `${PREFIX}key`, 'value', world.clock.now() + 10_000, {})
    await world.clock.run(4_500)
    machine.releaseSyncs()
    await world.settle(written, 5_000)
    await world.clock.run(60_000)
  }
  expect((await world.doctor()).findings).toMatchObject([
    { code: 'DISK_SLOW', nodes: [1], next: expect.stringContaining('bandwidth') },
  ])
  await world.clock.run(12 * 60_000)
  await world.staysHealthy(1, 0)
})

test('a disk that is far slower than the others is named, although its node may still lead', async () => {
  const world = await DoctorFixture.ready()
  const machine = world.machine(2)
  // A simulated store counts as slow from 100 ms on.
  machine.syncExtraMs = 70
  for (let i = 0; i < 60; i++) await world.write().then(() => world.clock.run(300))
  expect(await world.finds('DISK_SLOW')).toMatchObject([
    { nodes: [2], title: expect.stringContaining('slower than'), next: expect.stringContaining('node drain 2') },
  ])
  machine.heal()
  await world.finds()
})

test('full disks are critical once puts fail', async () => {
  const world = await DoctorFixture.ready()
  world.machine(2).fillDisk(60 << 10)
  expect(await world.finds('DISK_FULL')).toMatchObject([{ severity: 'warning', nodes: [2], ranges: [] }])
  await world.write()
  world.machine(3).fillDisk(60 << 10)
  expect((await world.finds('DISK_FULL', 'DISK_FULL'))[1]).toMatchObject({ severity: 'critical', ranges: [2] })
  await expect(world.write()).rejects.toMatchObject({ code: 'DISK_FULL' })
  world.machine(3).fillDisk(8 << 10)
  await world.clock.run(3_000)
  const { findings } = await world.doctor()
  expect(findings.find(({ title }) => title.endsWith('node 3 is full'))!.next).not.toContain('delete')
  for (const machine of world.machines) machine.emptyDisk()
  await world.finds()
  await world.write()
})

test('a disk that fills steadily is found hours ahead', async () => {
  const world = await DoctorFixture.ready({ nodes: 1 })
  for (let minute = 0; minute < 12; minute++) {
    world.machine(1).fillDisk((191 - minute) * 2 ** 30)
    await world.clock.run(60_000)
  }
  expect(await world.finds('DISK_FILLING')).toMatchObject([{ title: 'The disk of node 1 will be full in about 3 h' }])
})

test('only the node with the wrong clock is blamed, even if it is the one that is asked', async () => {
  const world = await DoctorFixture.ready()
  world.machine(1).clock.jump(-30_000)
  await world.clock.run(7_000)
  const title = 'The clock of node 1 is 30 s behind its peers'
  expect(await world.finds('CLOCK_OFF')).toMatchObject([{ severity: 'warning', title }])
  world.machine(1).clock.jump(0)
  await world.clock.run(1_000)
  expect(await world.finds('CLOCK_OFF')).toMatchObject([{ severity: 'info', nodes: [1] }])
})

test('a damaged replica is reported until it is replaced, and remembered after a restart', async () => {
  const world = await DoctorFixture.ready()
  await world.clock.run(5_000)
  const machine = world.machine(2)
  machine.rotState(world.fork(), 'lost')
  machine.start()
  await world.clock.runUntil(() => world.isWhole(), 10_000)
  expect(await world.finds('REPLICA_QUARANTINED')).toMatchObject([{ nodes: [2] }])
  await world.finds('DAMAGE_FOUND')
  machine.crash('killed')
  machine.start()
  expect(await world.finds('DAMAGE_FOUND')).toMatchObject([{ severity: 'info', nodes: [2] }])
  expect(machine.node!.metrics().damage_incidents).toBe(1)
})

test('a snapshot that stays open for an hour is traced to its node', async () => {
  const world = await DoctorFixture.ready({ nodes: 1 })
  const { snapshots } = world.first
  const opened = new Promise<number>((resolve) => snapshots.open(0, world.clock.now() + 5_000, (_, at) => resolve(at)))
  const at = await world.settle(opened, 5_000)
  await world.staysHealthy(2, 2_000)
  // A paused machine makes the hour cheap to simulate.
  world.machine(1).pause()
  await world.clock.run(3_600_000)
  world.machine(1).resume()
  expect(await world.finds('SNAPSHOT_HELD')).toMatchObject([{ nodes: [1] }])
  snapshots.close(at, false)
  await world.finds()
})

test('a preferred locality without a node is found', async () => {
  const world = await DoctorFixture.ready()
  await world.settle(world.first.placement.setSettings({ leadersIn: 'zone=x' }), 9_000)
  expect(await world.finds('LEADERS_IN_UNMATCHED')).toMatchObject([{ cause: expect.stringContaining('zone=x') }])
})

test('a pause of rebalancing, and placement that is switched off, are found', async () => {
  const world = await DoctorFixture.ready()
  await world.settle(world.first.placement.setSettings({ rebalancePausedUntilMs: Number.MAX_SAFE_INTEGER }), 9_000)
  await world.finds('REBALANCE_PAUSED')
  await world.settle(world.first.placement.setSettings({ rebalancePausedUntilMs: 0 }), 9_000)
  await world.settle(world.first.placement.setSettings({ placementEnabled: false }), 9_000)
  await world.finds('PLACEMENT_OFF')
})
