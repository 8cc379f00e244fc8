import { assert } from '@cordillera/base'
import type { Protocol } from '../protocols/replica.js'
import { ReplicatedStateMachine, type Tuning } from '../protocols/replicated-state-machine.js'
import { SimulatedWorld, type WorldOptions } from '../world/simulated-world.js'
import { ConsensusChecker } from './consensus-checker.js'

/** A client retries after the first time, and gives up after the second. */
const RESUBMIT_AFTER_MS = 5_000
/** Many elections and several retries, so that only a protocol that is stuck runs into it. */
export const PROGRESS_TIMEOUT_MS = 20_000

export type ClusterOptions = WorldOptions & Partial<Tuning>

/** A world that runs one protocol under a checker. Clients reach any node without delay. */
export class ClusterUnderTest extends SimulatedWorld<ReplicatedStateMachine> {
  readonly checker: ConsensusChecker

  constructor(protocol: Protocol, options: ClusterOptions) {
    const { batchMax = 1, pipelineMax = Infinity } = options
    const checker = new ConsensusChecker()
    super(options, (host) => new ReplicatedStateMachine(host, protocol, { batchMax, pipelineMax }, checker))
    this.checker = checker
  }

  /** A cluster that has settled on a leader, written once and become idle. */
  static async warm(protocol: Protocol, options: ClusterOptions): Promise<ClusterUnderTest> {
    const cluster = new ClusterUnderTest(protocol, options)
    await cluster.clock.run(3_000)
    assert(await cluster.write('first'), 'a healthy cluster must take a write')
    await cluster.clock.run(1_000)
    return cluster
  }

  /** The first of these nodes that takes writes. In plain Paxos, every node does. */
  leader(among = this.ids): number | undefined {
    return among.find((id) => this.machine(id).program?.replica.takesWrites)
  }

  /** Hands a write to one node, once. */
  submit(id: string, node: number, onOk?: () => void): void {
    this.note(node, `is asked to write "${id}"`)
    this.machine(node).program?.write(id, () => {
      this.note(node, `answers ok to "${id}"`)
      this.checker.acknowledged.add(id)
      onOk?.()
    })
  }

  /** Runs the world until one of these nodes acknowledges the write. Returns false if none does. */
  async write(id: string, among = this.ids): Promise<boolean> {
    const endMs = this.clock.now() + PROGRESS_TIMEOUT_MS
    let isDone = false
    while (!isDone && this.clock.now() < endMs) {
      const leader = this.leader(among)
      if (leader !== undefined) this.submit(id, leader, () => (isDone = true))
      await this.clock.runUntil(() => isDone || this.leader(among) !== leader, RESUBMIT_AFTER_MS)
    }
    return isDone
  }

  /** Ends all faults, lets the nodes catch up, and returns the violations of the whole run. */
  async check(): Promise<ConsensusChecker['violations']> {
    const { checker, clock } = this
    this.heal()
    await clock.run(3_000)
    if (!(await this.write('last'))) checker.fail('progress', 'no write succeeded after healing')
    const endMs = clock.now() + PROGRESS_TIMEOUT_MS
    while (clock.now() < endMs && this.programs.some(({ applied }) => checker.findMissing(applied)))
      await clock.run(500)
    for (const id of this.ids) checker.checkFinalState(id, this.machine(id).program!.applied)
    return checker.violations
  }
}
