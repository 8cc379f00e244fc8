import { GrowOnlyCounter } from '../alternatives/grow-only-counter.js'
import { FencedStorage, LEASE_MS, LeaseHolder } from '../alternatives/lease.js'
import { SwimMember } from '../alternatives/swim.js'
import { ClusterUnderTest, PROGRESS_TIMEOUT_MS } from '../checks/cluster-under-test.js'
import { RAFT } from '../protocols/protocols.js'
import type { Program } from '../world/host.js'
import { SimulatedWorld, type WorldOptions } from '../world/simulated-world.js'
import { figure } from './protocol-rows.js'

type Experiment = (options: WorldOptions) => Promise<{ name: string; gains: string[]; prices: string[] }>

/** The second table. `--row` takes these names. */
export const ALTERNATIVE_ROWS: Record<string, Experiment> = {
  /** A node sells a ticket if its counter shows that one is left. */
  async counter(options) {
    const TICKETS = 10
    const world = new SimulatedWorld(options, (host) => new GrowOnlyCounter(host))
    const { clock } = world
    let sold = 0
    const sellAll = (id: number): void => {
      const counter = world.machine(id).program!
      while (counter.total < TICKETS) counter.increment(() => world.note(id, `sells ticket ${++sold}`))
    }
    for (let ticket = 1; ticket < TICKETS; ticket++) world.machine(1).program!.increment(() => sold++)
    await clock.run(1_000)
    world.split([1, 2])
    let sidesThatSold = 0
    for (const id of [1, 5]) {
      const before = sold
      sellAll(id)
      await clock.run(1_000)
      if (sold > before) sidesThatSold++
    }
    world.heal()
    const healedAtMs = clock.now()
    await clock.runUntil(() => world.programs.every(({ total }) => total === sold), PROGRESS_TIMEOUT_MS)
    const agreeing = world.programs.filter(({ total }) => total === sold).length
    return {
      name: 'CRDT counter',
      gains: [
        `In a 3/2 split, ${sidesThatSold} of 2 sides keep counting.`,
        `${agreeing} of ${world.ids.length} nodes have the right total ${figure(clock.now() - healedAtMs)} ms after healing.`,
      ],
      prices: [`It cannot enforce a limit: ${sold} of ${TICKETS} tickets are sold.`],
    }
  },

  async lease(options) {
    const fenced = await pauseLeaseHolder(options, true)
    const unfenced = await pauseLeaseHolder(options, false)
    return {
      name: 'lease with fencing',
      gains: [
        `${fenced.writes} writes need ${fenced.leaseRequests} Raft entries.`,
        `Late writes of a paused holder: ${fenced.refused} refused, ${fenced.late} accepted.`,
      ],
      prices: [
        `Storage must check tokens. If it does not: ${unfenced.refused} refused, ${unfenced.late} accepted.`,
        `The pause stops all writes for ${figure(fenced.gapMs / 1_000)} s.`,
        `Without a Raft majority, writes end after ${figure(fenced.lastsMs / 1_000)} s.`,
      ],
    }
  },

  async gossip(options) {
    const swim = (nodes: number) => new SimulatedWorld({ ...options, nodes }, (host) => new SwimMember(host))
    const raft = (nodes: number) => ClusterUnderTest.warm(RAFT, { ...options, nodes })
    const world = swim(50)
    const loads = [await busiestLoad(swim(5)), await busiestLoad(world)]
    const raftLoads = [await busiestLoad(await raft(5)), await busiestLoad(await raft(50))]

    const { clock } = world
    const crashedAtMs = clock.now()
    const secondsUntil = async (condition: (statuses: string[]) => boolean): Promise<string> => {
      while (!condition(world.programs.map((node) => node.about(1).status))) {
        if (clock.now() > crashedAtMs + 120_000) return 'over 120'
        await clock.run(100)
      }
      return figure((clock.now() - crashedAtMs) / 1_000)
    }
    world.crash(1)
    const firstDoubt = await secondsUntil((statuses) => statuses.some((status) => status !== 'alive'))
    const allAgree = await secondsUntil((statuses) => statuses.every((status) => status === 'dead'))
    return {
      name: 'gossip (SWIM)',
      gains: [
        `The busiest node sends ${loads[0]} messages/s among 5 nodes, and ${loads[1]} among 50.`,
        `An idle Raft leader sends ${raftLoads[0]} and ${raftLoads[1]}.`,
      ],
      prices: [
        `One of 50 nodes crashes. A peer suspects it after ${firstDoubt} s.`,
        `All agree that it is dead only after ${allAgree} s.`,
      ],
    }
  },
}

/** Worker A pauses between checking its lease and writing. It wakes up after B has taken over. */
async function pauseLeaseHolder(options: WorldOptions, checksTokens: boolean) {
  const locks = await ClusterUnderTest.warm(RAFT, options)
  const { clock } = locks
  const storage = new FencedStorage(checksTokens)
  const { accepted } = storage
  const a = new LeaseHolder('A', locks, storage)
  await clock.run(10_000)
  const calm = {
    writes: accepted.length,
    leaseRequests: [...locks.checker.acknowledged].filter((id) => id.includes('@')).length,
  }

  new LeaseHolder('B', locks, storage)
  await clock.runUntil(() => a.isWorking, PROGRESS_TIMEOUT_MS)
  a.clock.pause()
  const pausedAtMs = clock.now()
  await clock.runUntil(() => accepted.at(-1)?.holder === 'B', PROGRESS_TIMEOUT_MS)
  const gapMs = clock.now() - pausedAtMs
  const takeover = accepted.length
  a.clock.resume()
  await clock.run(LEASE_MS)
  const late = accepted.slice(takeover).filter(({ holder }) => holder === 'A').length

  for (const id of [1, 2, 3]) locks.crash(id)
  const crashedAtMs = clock.now()
  await clock.run(2 * LEASE_MS)
  return { ...calm, gapMs, late, refused: storage.refusedCount, lastsMs: accepted.at(-1)!.atMs - crashedAtMs }
}

/** Messages per second of the node that sends the most. */
async function busiestLoad(world: SimulatedWorld<Program>): Promise<string> {
  const SECONDS = 30
  const sent = world.ids.map(() => 0)
  world.onSend = (from) => sent[from - 1]!++
  await world.clock.run(SECONDS * 1_000)
  return figure(Math.max(...sent) / SECONDS)
}
