import { SeededRandom } from '@cordillera/base'
import { ETCD_META_SPAN, ETCD_SPAN } from '@cordillera/ranges'
import {
  DISK_FAULTS,
  FAULT_KINDS,
  type FaultKind,
  NETWORK_FAULTS,
  oneOf,
  PROCESS_FAULTS,
  type Profile,
  SLOW_NETWORK_FAULTS,
  UPGRADE_STEPS,
} from '@cordillera/simulator'
import { COUNTER_SPLIT_KEYS, STOCKS } from './workloads/counter-keys.js'
import type { OptionsOf, SeedOptions } from './workloads/read-options.js'
import { FIRST_REQUESTS } from './workloads/stale-routing-workload.js'

const FAULTS_BY_PROFILE = {
  calm: [],
  network: NETWORK_FAULTS,
  disk: DISK_FAULTS,
  crash: [...PROCESS_FAULTS, 'power-loss', 'power-loss-all'],
} as const satisfies Record<string, readonly FaultKind[]>

/**
 * Derives options from a seed. The `swarm` profile enables a random half of all fault kinds (Groce
 * et al., "Swarm Testing", ISSTA 2012). `upgrade` adds a rolling upgrade to that. `locks`,
 * `etcd` and `counters` have only their own clients. `lone` starts with one node. The other profiles
 * enable one family each.
 */
export function drawOptions(seed: number, profile: Profile): SeedOptions {
  if (profile === 'upgrade') return withUpgrade(drawOptions(seed, 'swarm'))
  if (profile === 'locks') return withLocks(drawOptions(seed, 'calm'))
  if (profile === 'etcd') return withEtcd(drawOptions(seed, 'swarm'))
  if (profile === 'counters') return withCounters(drawOptions(seed, 'swarm'))
  if (profile === 'lone') return withLoneNode(drawOptions(seed, 'calm'))
  // This source is separate from the run's, so drawing a new option does not disturb the run.
  const random = new SeededRandom(seed + 2 ** 40)
  const between = (min: number, max: number): number => min + random.below(max - min + 1)
  const anywhere = FAULT_KINDS.filter((kind) => !DRAWN_LAST.includes(kind))
  const kinds: readonly FaultKind[] =
    profile === 'swarm'
      ? anywhere.filter(() => random.below(2) === 0)
      : FAULTS_BY_PROFILE[profile].filter((kind) => kind !== 'state-rot')
  const frequencies: Partial<Record<FaultKind, number>> = {}
  for (const kind of kinds) frequencies[kind] = between(1, 3)
  const options: SeedOptions = {
    seed,
    profile,
    nodes: random.below(4) === 0 ? 5 : 3,
    ranges: between(1, 6),
    faultsMs: between(8, 14) * 1_000,
    faults: {
      frequencies,
      pauseMsMax: oneOf(random, [600, 1_200, 2_000]),
      durationMsMax: oneOf(random, [500, 1_500, 3_000]),
    },
    workload: {
      clients: between(6, 12),
      keys: between(3, 10),
      hotFraction: oneOf(random, [0, 0.5, 0.9]),
      thinkMsMax: oneOf(random, [40, 120, 240]),
      timeoutMsMax: oneOf(random, [300, 2_000]),
      ...(seed % 3 === 0 && { staleMsMax: 600 }),
    },
    delays: {
      minMs: 0.1,
      maxMs: oneOf(random, [0.5, 1, 5]),
      rareEvery: oneOf(random, [50, 200, 1_000]),
      rareMs: oneOf(random, [15, 100]),
    },
    log: { segmentBytes: oneOf(random, [32, 64, 256]) << 10, retainedEntriesMax: oneOf(random, [5, 50, 1_000]) },
    state: { flushBytes: oneOf(random, [4, 8, 32]) << 10, flushMs: oneOf(random, [500, 3_000]) },
    late: profile === 'swarm' && random.below(4) === 0 ? between(1, 2) : 0,
  }
  // Decommissioning needs a spare node.
  const isSpare = profile === 'swarm' && options.nodes + (options.late ?? 0) > 3
  if (isSpare && random.below(2) === 0) frequencies.decommission = between(1, 3)
  const bank = random.below(2) === 0 ? undefined : { clients: between(1, 4), accounts: between(3, 8) }
  if (profile === 'swarm') {
    for (const kind of DRAWN_FOR_SWARM) if (random.below(2) === 0) frequencies[kind] = between(1, 3)
  }
  const transactions = random.below(2) === 0 ? undefined : { clients: between(1, 4), accounts: between(3, 8) }
  const state = { ...options.state, flushWaitMsMax: oneOf(random, [0, 500, 5_000]) }
  if ((profile === 'disk' || profile === 'swarm') && random.below(3) === 0) frequencies['state-rot'] = between(1, 2)
  // Watches make a run almost half as expensive again.
  const watches = random.below(10) >= 3 ? undefined : { clients: between(1, 2) }
  const slowReadMsMax = random.below(3) === 0 ? oneOf(random, [2, 30, 300]) : undefined
  // Otherwise a run has about one merge, which often finds no neighbour.
  const hasSickFollowers = frequencies.merge !== undefined && seed % 2 === 1
  if (hasSickFollowers) frequencies.merge = 12
  const changesRanges = ['split', 'merge', 'move', 'decommission'].some((kind) => kind in frequencies)
  const sleepers = changesRanges ? FIRST_REQUESTS.filter(() => random.below(2) === 0) : undefined
  const order = random.below(2) === 0 ? undefined : { clients: between(1, 2) }
  if (profile === 'network' || profile === 'swarm')
    for (const kind of SLOW_NETWORK_FAULTS) if (random.below(2) === 0) frequencies[kind] = between(1, 3)
  const hasSharedClients = profile !== 'calm' && random.below(2) === 0
  if (hasSharedClients && (profile === 'network' || profile === 'swarm')) frequencies.depose = between(4, 8)
  return {
    ...options,
    ...(hasSharedClients && { sharedClients: 3 }),
    // Only distant nodes send extra requests without waiting for replies.
    ...(seed % 10 === 9 && { delays: { ...options.delays, minMs: 4, maxMs: 4 + 2 * options.delays.maxMs } }),
    ...(hasSickFollowers && { ranges: 6, faults: { ...options.faults, hasSickFollowers } }),
    ...(sleepers && { sleepers }),
    ...((profile === 'network' || profile === 'swarm') && seed % 4 === 2 && { hasCutOffClients: true }),
    ...(profile === 'swarm' && seed % 5 === 3 && { hasWeights: true }),
    ...(seed % 7 < 3 && { log: { ...options.log, smallSegmentBytes: 8 << 10 } }),
    ...(seed % 8 === 2 && { budgetBytes: 96 << 10 }),
    // Only flushed keys are read from the engine.
    state: slowReadMsMax === undefined ? state : { ...state, flushMs: 100, flushWaitMsMax: 0 },
    ...(slowReadMsMax && { slowReadMsMax }),
    ...(watches && { watches }),
    ...(bank && { bank }),
    ...(transactions && { transactions }),
    ...(order && { order }),
    ...(profile === 'swarm' && seed % 7 === 4 && { zones: drawZones(random, options.nodes + (options.late ?? 0)) }),
    ...(profile === 'swarm' && seed % 3 === 1 && { counters: drawCounters(random, watches !== undefined) }),
  }
}

/** The shortest time to live often ends between the lock step and the commit. */
function drawCounters(random: SeededRandom, hasWatch: boolean): OptionsOf<'counters'> {
  return { clients: 2, thinkMsMax: 200, splits: 1 + random.below(2), ttlMs: oneOf(random, [20, 150, 1_000]), hasWatch }
}

/** Small stocks often meet their bounds, and large ones never do. */
function drawStocks(random: SeededRandom): OptionsOf<'stocks'> {
  const initial = oneOf(random, [8, 20, 50, 100_000])
  const thinkMsMax = oneOf(random, [10, 60])
  return { clients: 6, thinkMsMax, splits: random.below(STOCKS.length), initial, capacity: 2 * initial }
}

/** Zones may be uneven, and the preference may name one that has no machine. */
function drawZones(random: SeededRandom, machines: number): OptionsOf<'zones'> {
  const zone = (): string => `zone=${oneOf(random, ['a', 'b', 'c'])}`
  return { localities: Array.from({ length: machines }, zone), leadersIn: [...new Set([zone(), zone()])].join(' ') }
}

/** About half of all faults become upgrade steps, so faults come twice as often. */
function withUpgrade(swarm: SeedOptions): SeedOptions {
  const random = new SeededRandom(swarm.seed + 2 ** 39)
  const steps = { upgrade: 20, 'step-back': oneOf(random, [1, 4]), hold: 1, finalize: oneOf(random, [0, 6, 12]) }
  const frequencies = { split: 2, merge: 2, ...swarm.faults.frequencies, ...steps }
  return {
    ...swarm,
    profile: 'upgrade',
    faultsMs: swarm.faultsMs + 6_000,
    faults: { ...swarm.faults, frequencies, pauseMsMax: swarm.faults.pauseMsMax / 2 },
    late: swarm.late || Number(random.below(4) === 0),
    // These runs have counters, whose batches need a later protocol than the first.
    upgrade: { finalizeAfterMs: oneOf(random, [0, 2_000]), isFromFirst: swarm.seed % 6 === 1 },
  }
}

/** A lock takes ten seconds to end, so these runs are long. Few clients keep them cheap. */
function withLocks({ seed, delays, log, workload }: SeedOptions): SeedOptions {
  const random = new SeededRandom(seed + 2 ** 38)
  const kinds = [...NETWORK_FAULTS, ...PROCESS_FAULTS, 'stall', 'power-loss', 'move', 'split', 'merge', 'transfer']
  const frequencies = Object.fromEntries(
    kinds.filter(() => random.below(2) === 0).map((kind) => [kind, 1 + random.below(3)]),
  )
  return {
    seed,
    profile: 'locks',
    nodes: 'move' in frequencies ? 4 : 3,
    ranges: 2,
    faultsMs: 20_000,
    faults: { frequencies, pauseMsMax: oneOf(random, [2_000, 4_000]), durationMsMax: oneOf(random, [1_500, 4_000]) },
    workload: { ...workload, clients: 0 },
    locks: { clients: 3, mishapEvery: oneOf(random, [3, 10, 100]) },
    delays,
    log,
    state: { flushBytes: 32 << 10, flushMs: 3_000 },
  }
}

/** The faults of `swarm`, with many more changes of ranges. A dead reaper is replaced after 10 s. */
function withEtcd({ seed, faults, delays, log, state, workload, slowReadMsMax }: SeedOptions): SeedOptions {
  const random = new SeededRandom(seed + 2 ** 37)
  const nodes = oneOf(random, [3, 4])
  const frequencies = {
    ...faults.frequencies,
    decommission: 0,
    depose: 0,
    split: 16,
    merge: 4,
    transfer: 4,
    move: nodes > 3 ? 8 : 0,
  }
  const splitKeys = [
    ...[...'abcd'].map((key) => ETCD_SPAN.start + key),
    ...['attached', 'lease', 'renewed'].map((rows) => ETCD_META_SPAN.start + rows),
  ]
  return {
    seed,
    profile: 'etcd',
    nodes,
    ranges: 1,
    faultsMs: 20_000,
    faults: { ...faults, frequencies, splitKeys },
    workload: { ...workload, clients: 0 },
    etcd: { clients: 3 + random.below(3), keys: 4 + random.below(5) },
    delays,
    log,
    state,
    ...(slowReadMsMax && { slowReadMsMax }),
  }
}

/** Short runs, in which the counters' ranges keep changing under the faults of `swarm`. */
function withCounters({ seed, faults, delays, log, state, workload, ...swarm }: SeedOptions): SeedOptions {
  const random = new SeededRandom(seed + 2 ** 36)
  const changes = { split: 50, merge: 50, transfer: 20, kill: 4, 'power-loss': 2, reset: 12 }
  const frequencies = { ...faults.frequencies, decommission: 0, depose: 0, move: 0, ...changes }
  const hasStocks = seed % 2 === 0
  const splitKeys = hasStocks ? STOCKS : COUNTER_SPLIT_KEYS
  return {
    seed,
    profile: 'counters',
    nodes: 3,
    ranges: 1,
    faultsMs: 5_000,
    faults: { frequencies, pauseMsMax: 300, durationMsMax: 500, splitKeys },
    workload: { ...workload, clients: 0 },
    ...(hasStocks
      ? { stocks: drawStocks(random) }
      : { counters: { ...drawCounters(random, true), clients: 4, thinkMsMax: 60 } }),
    delays,
    log,
    state,
    ...(swarm.sharedClients && { sharedClients: 1 }),
    ...(swarm.slowReadMsMax && { slowReadMsMax: swarm.slowReadMsMax }),
  }
}

/**
 * One node, which reads directly, and whose faults leave its only copy intact. In every third run,
 * two more join, so that direct reads must end while the clients go on.
 */
function withLoneNode(calm: SeedOptions): SeedOptions {
  const random = new SeededRandom(calm.seed + 2 ** 35)
  const late = calm.seed % 3 === 0 ? 2 : 0
  const kinds = [...PROCESS_FAULTS, 'power-loss', 'stall', 'slow-disk', 'state-stall', 'split', 'merge']
  if (late > 0) kinds.push('transfer', 'isolate')
  // Clients set their deadlines by the cluster's clock. If the only gateway's clock drifted ahead,
  // every call would arrive after its deadline.
  const drawn = kinds.filter((kind) => random.below(2) === 0 && kind !== 'drift')
  return {
    ...calm,
    profile: 'lone',
    nodes: 1,
    late,
    faultsMs: late > 0 ? calm.faultsMs : 6_000,
    faults: { ...calm.faults, frequencies: Object.fromEntries(drawn.map((kind) => [kind, 1 + random.below(3)])) },
    workload: { ...calm.workload, clients: 2 },
    order: { clients: 4 },
  }
}

/** Newer kinds are drawn last, so that existing seeds keep their other faults. */
const DRAWN_FOR_SWARM: readonly FaultKind[] = ['transfer', 'state-error', 'state-stall', 'identity-error']
const DRAWN_LAST: readonly FaultKind[] = [
  'decommission',
  'state-rot',
  'depose',
  ...DRAWN_FOR_SWARM,
  ...UPGRADE_STEPS,
  ...SLOW_NETWORK_FAULTS,
]
