import { assert } from '@cordillera/base'
import { type ClusterOptions, ClusterUnderTest, PROGRESS_TIMEOUT_MS } from '../checks/cluster-under-test.js'
import type { Property } from '../checks/consensus-checker.js'
import { runRandomFaults } from '../checks/random-faults.js'
import type { Protocol } from '../protocols/replica.js'
import { DELAY_MS, type WorldOptions } from '../world/simulated-world.js'

/** One experiment, which is the same for every protocol. It returns its cells by their labels. */
type Experiment = (protocol: Protocol, options: WorldOptions) => Promise<Record<string, string>>

/** The first table. `--row` takes these names. */
export const PROTOCOL_ROWS: Record<string, Experiment> = {
  async cost(protocol, options) {
    const { messages, syncs, roundTrips } = await measureCost(protocol, options)
    return {
      'messages per write': `${messages}`,
      'syncs per write': `${syncs}`,
      'round trips per write': `${roundTrips}`,
    }
  },

  async split(protocol, options) {
    return { 'split 3/2, leader among the 2': await splitOffLeader(protocol, options) }
  },

  async death(protocol, options) {
    const after = await dieAtOk(protocol, options)
    await after.write('y')
    const kept = await verdict(after, 'kept')

    // This client never got the "ok", so it sends the same request id to the next leader.
    const before = await dieAtOk(protocol, options)
    before.checker.acknowledged.delete('x')
    const isRetried = await before.write('x')
    return {
      'leader dies just after "ok"': kept,
      'leader dies just before, client retries': await verdict(before, isRetried ? 'applied once' : 'STUCK'),
    }
  },

  /** Two clients write at the worst moment: when the fast node takes over, if it ever does. */
  async clock(protocol, options) {
    const cluster = await ClusterUnderTest.warm(protocol, options)
    const leader = cluster.leader()!
    const fast = cluster.ids.find((id) => id !== leader)!
    cluster.note(fast, 'clock runs at 4x')
    cluster.machine(fast).clock.drift(4)
    await cluster.clock.runUntil(() => cluster.leader([fast]) === fast, PROGRESS_TIMEOUT_MS)
    submitBoth(cluster, leader, fast)
    await cluster.clock.run(1_000)
    const isSplit = cluster.checker.violations.has('agreement')
    return { "a follower's clock runs 4x fast": `${isSplit ? 'SPLIT BRAIN, ' : ''}${await verdict(cluster, 'safe')}` }
  },

  async duel(protocol, options) {
    return { 'two writers, no randomness': await duel(protocol, { ...options, hasRandomness: false }) }
  },

  async backoff(protocol, options) {
    return { 'two writers, random waits': await duel(protocol, options) }
  },

  async failover(protocol, options) {
    const timesMs: number[] = []
    for (let run = 0; run < 51; run++) {
      const cluster = await ClusterUnderTest.warm(protocol, { ...options, seed: options.seed * 100 + run })
      await cluster.clock.run(cluster.random.below(1_000))
      const crashedAtMs = cluster.clock.now()
      cluster.crash(cluster.leader()!)
      assert(await cluster.write('x'), 'a cluster must survive one crash')
      timesMs.push(cluster.clock.now() - crashedAtMs)
    }
    return {
      'leader crash to next "ok", median of 51': `${figure(median(timesMs))} ms`,
      'the same, slowest of 51': `${figure(Math.max(...timesMs))} ms`,
    }
  },

  async sizes(protocol, options) {
    const cells: Record<string, string> = {}
    for (const nodes of [2, 3, 4, 5]) {
      const cluster = await ClusterUnderTest.warm(protocol, { ...options, nodes })
      let crashes = 0
      do cluster.crash(cluster.leader()!)
      while (await cluster.write(`w${++crashes}`))
      const { messages } = await measureCost(protocol, { ...options, nodes })
      cells[`${nodes} nodes: crashes survived (messages)`] = `${crashes - 1} (${messages})`
    }
    return { ...cells, '4 nodes: split 2/2': await splitOffLeader(protocol, { ...options, nodes: 4 }) }
  },

  async throughput(protocol, options) {
    const measure = (batchMax: number, pipelineMax: number) =>
      writesPerSecond(protocol, { ...options, batchMax, pipelineMax })
    return {
      'writes/s, one at a time': await measure(1, 1),
      'writes/s, pipeline of 8': await measure(1, 8),
      'writes/s, batches of 8': await measure(8, 1),
      'writes/s, both': await measure(8, 8),
    }
  },

  async faults(protocol, options) {
    const { violations } = await runRandomFaults(protocol, options)
    for (const text of violations) options.onEvent?.({ text })
    return { 'random faults, 3 to 5 nodes, one seed': violations.length === 0 ? 'held' : 'VIOLATED' }
  },
}

/** These are not counted. Heartbeats are not per write, and a notice can ride on the next one. */
const BACKGROUND = ['heartbeat', 'heartbeat-reply', 'chosen']

/** The median of several writes. Disks are instant, so the latency is all round trips. */
async function measureCost(protocol: Protocol, options: WorldOptions) {
  const cluster = await ClusterUnderTest.warm(protocol, options)
  const { clock, ids } = cluster
  const countSyncs = () => ids.reduce((sum, id) => sum + cluster.machine(id).disk.syncedCount, 0)
  const [messages, syncs, roundTrips]: [number[], number[], number[]] = [[], [], []]
  cluster.syncMs = 0
  for (let write = 0; write < 5; write++) {
    const [startMs, syncsBefore] = [clock.now(), countSyncs()]
    let sent = 0
    cluster.onSend = (_, { kind }) => (sent += BACKGROUND.includes(kind) ? 0 : 1)
    await cluster.write(`w${write}`)
    roundTrips.push((clock.now() - startMs) / (2 * DELAY_MS))
    await clock.run(100)
    messages.push(sent)
    syncs.push(countSyncs() - syncsBefore)
  }
  return { messages: median(messages), syncs: median(syncs), roundTrips: median(roundTrips) }
}

/** Cuts off the leader and one follower. A client on each side writes. */
async function splitOffLeader(protocol: Protocol, options: WorldOptions): Promise<string> {
  const cluster = await ClusterUnderTest.warm(protocol, options)
  const leader = cluster.leader()!
  const [follower, ...rest] = cluster.ids.filter((id) => id !== leader)
  cluster.split([leader, follower!])
  cluster.submit('x', leader)
  const restWrites = await cluster.write('y', rest)
  await cluster.clock.run(PROGRESS_TIMEOUT_MS)
  const twoWrite = cluster.checker.acknowledged.has('x')
  const outcome =
    twoWrite && restWrites ? 'BOTH write' : twoWrite ? '2 go on' : restWrites ? `${rest.length} go on` : 'both stop'
  const harm = await verdict(cluster, '')
  return harm === '' ? outcome : `${outcome}, ${harm}`
}

/** The leader loses power in the instant of its "ok" to the write `x`. */
async function dieAtOk(protocol: Protocol, options: WorldOptions): Promise<ClusterUnderTest> {
  const cluster = await ClusterUnderTest.warm(protocol, options)
  const leader = cluster.leader()!
  cluster.submit('x', leader, () => cluster.crash(leader))
  assert(
    await cluster.clock.runUntil(() => cluster.checker.acknowledged.has('x'), PROGRESS_TIMEOUT_MS),
    'the write must succeed',
  )
  return cluster
}

async function duel(protocol: Protocol, options: WorldOptions): Promise<string> {
  const cluster = await ClusterUnderTest.warm(protocol, options)
  const { clock, checker } = cluster
  const startMs = clock.now()
  submitBoth(cluster, 1, cluster.ids.length)
  const isDone = await clock.runUntil(() => checker.acknowledged.has('x') && checker.acknowledged.has('y'), 10_000)
  if (isDone) return verdict(cluster, `both in ${figure(clock.now() - startMs)} ms`)
  if (checker.violations.size > 0) return 'VIOLATED'
  return checker.acknowledged.has('x') || checker.acknowledged.has('y') ? 'ONE STARVES' : 'LIVELOCK'
}

/** Each client uses its own node if that takes writes, and otherwise the leader. */
export function submitBoth(cluster: ClusterUnderTest, nodeOfX: number, nodeOfY: number): void {
  cluster.submit('x', cluster.leader([nodeOfX, ...cluster.ids])!)
  cluster.submit('y', cluster.leader([nodeOfY, ...cluster.ids])!)
}

/** 128 clients each send the next write to the leader as soon as the last one is acknowledged. */
async function writesPerSecond(protocol: Protocol, options: ClusterOptions): Promise<string> {
  const cluster = await ClusterUnderTest.warm(protocol, options)
  const { clock, checker } = cluster
  const leader = cluster.leader()!
  let count = 0
  const next = (): void => cluster.submit(`w${++count}`, leader, next)
  for (let client = 0; client < 128; client++) next()
  await clock.run(100)
  const before = checker.acknowledged.size
  await clock.run(1_000)
  return checker.violations.size === 0 ? figure(checker.acknowledged.size - before) : 'VIOLATED'
}

/** From the worst to the mildest. */
const FAILURES: Record<Property, string> = {
  durability: 'WRITE LOST',
  agreement: 'LOGS DIFFER',
  validity: 'WRITE INVENTED',
  once: 'APPLIED TWICE',
  progress: 'STUCK',
}

/** Heals the cluster. Returns `good` if the checker found nothing, or else the worst failure. */
async function verdict(cluster: ClusterUnderTest, good: string): Promise<string> {
  const violations = await cluster.check()
  return Object.entries(FAILURES).find(([property]) => violations.has(property as Property))?.[1] ?? good
}

function median(values: readonly number[]): number {
  return values.toSorted((a, b) => a - b)[values.length >> 1]!
}

/** Two significant digits. */
export function figure(value: number): string {
  return Number(value.toPrecision(2)).toLocaleString('en-US')
}
