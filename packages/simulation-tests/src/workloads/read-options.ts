import { FAULT_KINDS, type FaultKind, PROFILES } from '@cordillera/simulator'
import { type Static, type TProperties, Type } from 'typebox'
import { Errors } from 'typebox/schema'
import { COUNTER_SPLIT_KEYS, STOCKS } from './counter-keys.js'
import { FIRST_REQUESTS } from './stale-routing-workload.js'

const count = (minimum: number, maximum: number) => Type.Integer({ minimum, maximum })
const ms = (minimum: number) => Type.Number({ minimum, maximum: 3_600_000 })
const closed = <Properties extends TProperties>(fields: Properties) =>
  Type.Object(fields, { additionalProperties: false })
const frequencies = closed(Object.fromEntries(FAULT_KINDS.map((kind) => [kind, Type.Optional(count(0, 1_000))])))
const accounts = closed({ clients: count(0, 100), accounts: count(3, 1_000) })

/** The full description of a run, as plain JSON. Equal options give identical runs. */
export type SeedOptions = DeepReadonly<Static<typeof SeedOptionsSchema>>
/** The options of one part of a run. */
export type OptionsOf<Part extends keyof SeedOptions> = NonNullable<SeedOptions[Part]>
type DeepReadonly<T> = { readonly [Name in keyof T]: DeepReadonly<T[Name]> }

const SeedOptionsSchema = closed({
  seed: count(0, Number.MAX_SAFE_INTEGER - 2 ** 40),
  profile: Type.Enum([...PROFILES]),
  nodes: count(1, 9),
  /** Number of extra machines that join during the faults. Default: 0. */
  late: Type.Optional(count(0, 9)),
  /** Initial ranges besides the system range. */
  ranges: count(1, 64),
  /** Virtual time during which faults are injected. */
  faultsMs: ms(0),
  /** The simulator's `FaultMix`, which explains the fields. */
  faults: closed({
    frequencies: Type.Unsafe<Partial<Record<FaultKind, number>>>(frequencies),
    pauseMsMax: count(1, 3_600_000),
    durationMsMax: count(1, 3_600_000),
    leftOut: Type.Optional(Type.Array(count(0, 1_000_000))),
    hasSickFollowers: Type.Optional(Type.Boolean()),
    splitKeys: Type.Optional(Type.Array(Type.String())),
  }),
  workload: closed({
    clients: count(0, 1_000),
    /** Number of keys, spread over the ranges. Fewer keys mean more contention. */
    keys: count(1, 10_000),
    /** Fraction of the operations that are directed at the first key. */
    hotFraction: Type.Number({ minimum: 0, maximum: 1 }),
    thinkMsMax: ms(0.001),
    /** If set, half of the gets accept a random staleness up to this bound. */
    staleMsMax: Type.Optional(count(1, 60_000)),
    timeoutMsMax: count(1, 3_600_000),
  }),
  bank: Type.Optional(accounts),
  transactions: Type.Optional(accounts),
  order: Type.Optional(closed({ clients: count(1, 100) })),
  watches: Type.Optional(closed({ clients: count(1, 100) })),
  /** One in `mishapEvery` holders is paused or cut off for about its time to live, or is broken. */
  locks: Type.Optional(closed({ clients: count(1, 100), mishapEvery: count(1, 1_000_000) })),
  /** `clients` send transactions. Two more hold leases, and three watch. The keys are letters. */
  etcd: Type.Optional(closed({ clients: count(1, 100), keys: count(3, 26) })),
  counters: Type.Optional(
    closed({
      clients: count(1, 100),
      thinkMsMax: count(1, 3_600_000),
      /** Number of splits among the events and counters before the faults begin. */
      splits: count(0, COUNTER_SPLIT_KEYS.length),
      /** The time to live of the counters that expire. */
      ttlMs: count(1, 3_600_000),
      hasWatch: Type.Boolean(),
    }),
  ),
  /** Counters with bounds. They need a cluster whose nodes all run this release. */
  stocks: Type.Optional(
    closed({
      clients: count(1, 100),
      thinkMsMax: count(1, 3_600_000),
      /** Number of splits between the counters before the faults begin. */
      splits: count(0, STOCKS.length - 1),
      initial: count(0, 1_000_000),
      capacity: count(1, 10_000_000),
    }),
  ),
  /** The first request of each client that sleeps through the faults. */
  sleepers: Type.Optional(Type.Array(Type.Enum([...FIRST_REQUESTS]))),
  /** Adds clients that keep losing their links to some of the machines. */
  hasCutOffClients: Type.Optional(Type.Boolean()),
  /** Number of `connect()` clients that take half of the calls whose consistency is checked. */
  sharedClients: Type.Optional(count(0, 100)),
  /** Gives machines weights, by their flags and by commands during the faults. */
  hasWeights: Type.Optional(Type.Boolean()),
  /** The locality of each machine, and the setting `leadersIn`. */
  zones: Type.Optional(closed({ localities: Type.Array(Type.String()), leadersIn: Type.String() })),
  /** If set, the run ends with a finalized upgrade, from this release or from the first one. */
  upgrade: Type.Optional(closed({ finalizeAfterMs: ms(0), isFromFirst: Type.Optional(Type.Boolean()) })),
  /** The memory for the clients of each node. By default, no call has to wait. */
  budgetBytes: Type.Optional(count(64 << 10, 1 << 30)),
  /** If set, the engines are slow most of the time, and a read takes up to this long. */
  slowReadMsMax: Type.Optional(count(1, 10_000)),
  delays: closed({ minMs: ms(0), maxMs: ms(0), rareEvery: count(1, 1_000_000), rareMs: ms(0) }),
  /** A low `retainedEntriesMax` makes returning nodes catch up from snapshots. */
  log: closed({
    segmentBytes: count(16 << 10, 1 << 30),
    smallSegmentBytes: Type.Optional(count(8 << 10, 1 << 30)),
    retainedEntriesMax: count(1, 1_000_000),
  }),
  state: closed({ flushBytes: count(1, 1 << 30), flushMs: ms(1), flushWaitMsMax: Type.Optional(ms(0)) }),
})

/** Parses and validates the JSON of `--options`. Throws an error that names the bad field. */
export function readOptions(json: string): SeedOptions {
  let value: unknown
  try {
    value = JSON.parse(json)
  } catch (error) {
    throw new Error(`options are not JSON: ${(error as Error).message}`)
  }
  const [, [first]] = Errors(SeedOptionsSchema, value)
  if (first === undefined) return value as SeedOptions
  const place = first.instancePath === '' ? '' : `${first.instancePath.slice(1).replaceAll('/', '.')}: `
  throw new Error(`options: ${place}${first.keyword === 'boolean' ? 'unknown option' : describeError(first)}`)
}

function describeError({ keyword, message, params }: { keyword: string; message: string; params: unknown }): string {
  const { requiredProperties } = params as { requiredProperties?: string[] }
  return keyword === 'required' ? `${requiredProperties?.join(', ')} must be set` : message
}
