import { type TSchema, Type } from 'typebox'
import { Value } from 'typebox/value'
import { FAULT_KINDS, PROFILES, type SeedOptions } from './seed-options.js'
import { FIRST_REQUESTS } from './workloads/sleeping-clients.js'

const count = (minimum: number, maximum: number): TSchema => Type.Integer({ minimum, maximum })
const ms = (minimum: number): TSchema => Type.Number({ minimum, maximum: 3_600_000 })
const closed = { additionalProperties: false } as const
const share = Type.Optional(count(0, 1_000))
const accounts = Type.Object({ clients: count(0, 100), accounts: count(3, 1_000) }, closed)

const SeedOptionsSchema = Type.Object(
  {
    seed: count(0, Number.MAX_SAFE_INTEGER - 2 ** 40),
    profile: Type.Union(PROFILES.map((name) => Type.Literal(name))),
    nodes: count(1, 9),
    late: Type.Optional(count(0, 9)),
    ranges: count(1, 64),
    faultsMs: ms(0),
    faults: Type.Object(
      {
        shares: Type.Object(Object.fromEntries(FAULT_KINDS.map((kind) => [kind, share])), closed),
        pauseMsMax: count(1, 3_600_000),
        durationMsMax: count(1, 3_600_000),
        leftOut: Type.Optional(Type.Array(count(0, 1_000_000))),
        splitKeys: Type.Optional(Type.Array(Type.String())),
      },
      closed,
    ),
    workload: Type.Object(
      {
        clients: count(0, 1_000),
        keys: count(1, 10_000),
        hotShare: Type.Number({ minimum: 0, maximum: 1 }),
        thinkMsMax: ms(0.001),
        staleMsMax: Type.Optional(count(1, 60_000)),
        timeoutMsMax: count(1, 3_600_000),
      },
      closed,
    ),
    bank: Type.Optional(accounts),
    transactions: Type.Optional(accounts),
    order: Type.Optional(Type.Object({ clients: count(1, 100) }, closed)),
    watches: Type.Optional(Type.Object({ clients: count(1, 100) }, closed)),
    locks: Type.Optional(Type.Object({ clients: count(1, 100), mishapEvery: count(1, 1_000_000) }, closed)),
    etcd: Type.Optional(Type.Object({ clients: count(1, 100), keys: count(3, 26) }, closed)),
    sleepers: Type.Optional(Type.Array(Type.Union(FIRST_REQUESTS.map((name) => Type.Literal(name))))),
    hasCutOffClients: Type.Optional(Type.Boolean()),
    upgrade: Type.Optional(Type.Object({ finalizeAfterMs: ms(0) }, closed)),
    budgetBytes: Type.Optional(count(64 << 10, 1 << 30)),
    slowReadMsMax: Type.Optional(count(1, 10_000)),
    delays: Type.Object({ minMs: ms(0), maxMs: ms(0), rareEvery: count(1, 1_000_000), rareMs: ms(0) }, closed),
    log: Type.Object({ segmentBytes: count(16 << 10, 1 << 30), laggardEntriesMax: count(1, 1_000_000) }, closed),
    state: Type.Object({ flushBytes: count(1, 1 << 30), flushMs: ms(1), patienceMs: Type.Optional(ms(0)) }, closed),
  },
  closed,
)

/** Parses and validates the JSON of `--options`. Throws an error that names the bad field. */
export function readOptions(json: string): SeedOptions {
  let value: unknown
  try {
    value = JSON.parse(json)
  } catch (error) {
    throw new Error(`options are not JSON: ${(error as Error).message}`)
  }
  const [first] = Value.Errors(SeedOptionsSchema, value)
  if (first === undefined) return value as SeedOptions
  const place = first.instancePath === '' ? '' : `${first.instancePath.slice(1).replaceAll('/', '.')}: `
  throw new Error(`options: ${place}${first.keyword === 'boolean' ? 'unknown option' : describeError(first)}`)
}

function describeError({ keyword, message, params }: { keyword: string; message: string; params: unknown }): string {
  const { requiredProperties } = params as { requiredProperties?: string[] }
  return keyword === 'required' ? `${requiredProperties?.join(', ')} must be set` : message
}
