import { assert } from '@cordillera/base'
import type { Protocol } from '../protocols/replica.js'
import type { Message } from '../world/host.js'
import { ClusterUnderTest, PROGRESS_TIMEOUT_MS } from './cluster-under-test.js'

/** A script of faults that puts one rule to the test. Its outcome is the same with every seed. */
export interface StagedFault {
  readonly name: string
  readonly nodes: number
  run(cluster: ClusterUnderTest, leader: number, others: readonly number[]): Promise<void>
}

/** Returns true if two values were chosen for one slot. */
export async function breaksAgreement(protocol: Protocol, { nodes, run }: StagedFault, seed: number): Promise<boolean> {
  const cluster = await ClusterUnderTest.warm(protocol, { seed, nodes })
  const leader = cluster.leader()!
  await run(
    cluster,
    leader,
    cluster.ids.filter((id) => id !== leader),
  )
  return cluster.checker.violations.has('agreement')
}

export const SPLIT: StagedFault = {
  name: 'both sides of a 3/2 split write',
  nodes: 5,
  async run(cluster, leader, [follower, ...rest]) {
    cluster.split([leader, follower!])
    cluster.submit('x', leader)
    assert(await cluster.write('y', rest), 'the majority must take a write')
    await cluster.clock.run(1_000)
  },
}

export const POWER_LOSS: StagedFault = {
  name: 'all nodes lose power during a sync',
  nodes: 3,
  async run(cluster, leader) {
    cluster.syncMs = 1_000
    cluster.submit('x', leader)
    await cluster.clock.run(500)
    for (const id of cluster.ids) cluster.crash(id)
    // A late heartbeat would trip an assertion before the checker sees anything.
    await cluster.clock.run(100)
    cluster.heal()
    assert(await cluster.write('y'), 'the restarted nodes must take a write')
  },
}

export const LAGGING_CANDIDATE: StagedFault = {
  name: 'only a node that missed a write campaigns',
  nodes: 3,
  async run(cluster, leader, [voter, lagging]) {
    cluster.split([lagging!])
    cluster.submit('x', leader, () => cluster.crash(leader))
    await until(cluster, () => cluster.checker.acknowledged.has('x'))
    cluster.cut(
      (from, _, { kind }) => from === leader || (from === voter && ['prepare', 'vote-request'].includes(kind)),
    )
    // The voter's own campaigns raise its ballot, so the lagging replica must be faster.
    cluster.machine(lagging!).clock.drift(4)
    await cluster.write('y', [lagging!])
  },
}

/** For Paxos and Multi-Paxos. Two proposers hear only the acceptor between them. */
export const RESTART_AFTER_PROMISE: StagedFault = {
  name: 'an old accept arrives after a promise and a restart',
  nodes: 3,
  async run(cluster, leader, [acceptor, rival]) {
    const machine = cluster.machine(acceptor!)
    // The acceptor must not campaign.
    machine.clock.drift(0.01)
    const passing = ['prepare', 'promise', 'accepted']
    cluster.cut((from, to, { kind }) => (from !== acceptor && to !== acceptor) || !passing.includes(kind))
    const heldAccepts = new Map<number, Message>()
    cluster.onSend = (from, message) => message.kind === 'accept' && heldAccepts.set(from, message)
    for (const proposer of [leader, rival!]) {
      await until(cluster, () => cluster.leader([proposer]) === proposer)
      cluster.submit(`from ${proposer}`, proposer)
      await until(cluster, () => heldAccepts.has(proposer))
    }
    cluster.crash(acceptor!)
    cluster.restart(acceptor!)
    for (const [from, accept] of heldAccepts) machine.program!.receive(from, accept)
    await until(cluster, () => cluster.checker.acknowledged.has(`from ${rival}`))
  },
}

async function until({ clock }: ClusterUnderTest, condition: () => boolean): Promise<void> {
  assert(await clock.runUntil(condition, PROGRESS_TIMEOUT_MS), 'a staged fault must reach each of its steps')
}
