import { assert, InvariantViolation } from '@cordillera/base'
import { oneOf, sample } from '@cordillera/simulator'
import type { Protocol } from '../protocols/replica.js'
import type { WorldOptions } from '../world/simulated-world.js'
import { ClusterUnderTest } from './cluster-under-test.js'

/** Long enough for many elections, and short enough to run thousands of seeds. */
const FAULTS_MS = 30_000
/** Broken code can answer itself for ever, and repeated messages then multiply. */
const MESSAGES_MAX = 100_000

export interface RandomFaultsReport {
  /** Empty if all properties held. */
  readonly violations: readonly string[]
  /** The writes that were acknowledged during the faults. A run without any shows little. */
  readonly acknowledged: number
}

/** Runs clients under random faults on 3 to 5 nodes, then heals. A violation ends the run. */
export async function runRandomFaults(protocol: Protocol, options: WorldOptions): Promise<RandomFaultsReport> {
  const cluster = new ClusterUnderTest(protocol, { ...options, nodes: 3 + (options.seed % 3) })
  const { clock, random, ids, checker } = cluster
  const chance = (percent: number) => random.below(100) < percent
  const soon = (msMax: number, action: () => void) =>
    clock.after(random.below(msMax), () => clock.now() < FAULTS_MS && action())
  const repeat = (pauseMsMax: number, action: () => void): void => {
    action()
    soon(pauseMsMax, () => repeat(pauseMsMax, action))
  }

  // Each seed has its own mix, because a steady rain of all faults hides some bugs.
  const percent = () => oneOf(random, [0, 2, 15])
  const [lost, repeated, late] = [percent(), percent(), percent()]
  const jitterMs = oneOf(random, [10, 40])
  const delayMs = () => 1 + random.below(chance(late) ? 2_000 : jitterMs)
  cluster.delaysMs = () => (chance(lost) ? [] : chance(repeated) ? [delayMs(), delayMs()] : [delayMs()])
  cluster.syncMs = oneOf(random, [1, 5, 20])

  const crash = (id: number, downMsMax: number): void => {
    cluster.crash(id, random.below(2))
    soon(downMsMax, () => cluster.restart(id))
  }
  // The worst time to reboot is just after a reply that the node must remember.
  const [afterVote, afterAccept] = [oneOf(random, [0, 10, 30]), oneOf(random, [0, 0, 5])]
  let sent = 0
  cluster.onSend = (from, { kind }) => {
    assert(++sent < MESSAGES_MAX, 'the nodes must not flood the network')
    const isVote = kind === 'promise' || kind === 'vote-reply'
    const isAccept = kind === 'accepted' || kind === 'append-reply'
    if (isVote ? chance(afterVote) : isAccept && chance(afterAccept)) soon(2, () => crash(from, 2))
  }
  const faults: ((id: number) => void)[] = [
    (id) => crash(id, 3_000),
    () => ids.map((id) => crash(id, 100)),
    (id) => cluster.split([id]),
    () => cluster.split(sample(random, ids, 2)),
    (id) => {
      // Two halves that cannot see each other, but share one node.
      const side = sample(
        random,
        ids.filter((other) => other !== id),
        ids.length >> 1,
      )
      cluster.note(id, `is the only bridge between ${side.join(', ')} and the others`)
      cluster.cut((from, to) => from !== id && to !== id && side.includes(from) !== side.includes(to))
    },
    (id) => {
      const isDeaf = chance(50)
      cluster.note(id, isDeaf ? 'cannot receive' : 'cannot send')
      cluster.cut((from, to) => (isDeaf ? to : from) === id)
    },
    () => {
      cluster.note(undefined, 'all links work again')
      cluster.cut(() => false)
    },
    (id) => {
      cluster.note(id, 'pauses')
      cluster.machine(id).clock.pause()
      soon(3_000, () => cluster.machine(id).clock.resume())
    },
    (id) => {
      const rate = oneOf(random, [0.5, 1, 4, 10])
      cluster.note(id, `clock runs at ${rate}x`)
      cluster.machine(id).clock.drift(rate)
    },
  ]
  const anyLeader = () => cluster.leader(sample(random, ids))
  const mix = sample(random, faults, oneOf(random, [1, 2, 4, faults.length]))
  repeat(oneOf(random, [1_000, 4_000]), () => oneOf(random, mix)((chance(50) && anyLeader()) || oneOf(random, ids)))

  // Two clients write at the same moment. Each may repeat its write until it gets an "ok".
  let count = 0
  const current = ['', '']
  repeat(1_500, () => {
    for (const [client, id] of current.entries()) {
      if (id === '' || checker.acknowledged.has(id) || chance(50)) current[client] = `w${++count}`
      const leader = anyLeader()
      if (leader !== undefined) cluster.submit(current[client]!, leader)
    }
  })

  let acknowledged = 0
  const assertions: string[] = []
  try {
    const hasFailed = await clock.runUntil(() => checker.violations.size > 0, FAULTS_MS)
    acknowledged = checker.acknowledged.size
    if (!hasFailed) await cluster.check()
  } catch (error) {
    if (!(error instanceof InvariantViolation)) throw error
    assertions.push(`assertion: ${error.message}`)
  }
  const violations = [...checker.violations].map(([property, detail]) => `${property}: ${detail}`)
  return { violations: [...violations, ...assertions], acknowledged }
}
