import { Type } from 'typebox'
import { Count, type Info, Nullable, StoredKeySchema, StrictObject } from './parameters.js'

const SinceSchema = Type.Integer({
  minimum: 0,
  maximum: Number.MAX_SAFE_INTEGER,
  description: 'Only samples after this time, in milliseconds since 1970; by default all.',
})
const TimesSchema = Type.Array(Type.Number(), { description: 'In milliseconds since 1970, oldest first.' })

const HeatColumnsSchema = Type.Array(Nullable(Type.Array(Type.Number()), 'Null if no node has a sample.'), {
  description: 'A column for each of `timesMs`. The rate of a range is divided evenly among its rows.',
})

/** `GET /v1/admin/heat`. The rows can differ from one answer to the next. */
export type Heat = Info<typeof HeatSchema>
export const HeatSchema = Type.Object({
  stepMs: Type.Integer({ description: 'The width of a column. Ask no more often than this.' }),
  timesMs: TimesSchema,
  rows: Type.Array(StoredKeySchema, {
    description: 'The first key of each of at most 512 rows. A row ends where the next begins, and the last never.',
  }),
  readsPerSec: HeatColumnsSchema,
  writesPerSec: HeatColumnsSchema,
  continuedRows: Type.Array(Type.Array(Count), {
    description:
      'For each of `timesMs`: the indexes of the rows that were in one busy range with the row before. The rate of that range is the sum of its rows.',
  }),
  silent: Type.Array(Count, { description: 'The nodes that did not answer. Their load may be missing.' }),
  restarted: Type.Array(Count, { description: 'The nodes whose earlier load is missing, because they restarted.' }),
})

const LatencySchema = Nullable(Type.Number(), 'Estimated from the buckets in `/metrics`. Null without requests.')

/** `GET /v1/admin/traffic`. */
export type Traffic = Info<typeof TrafficSchema>
export const TrafficSchema = Type.Object({
  stepMs: Type.Integer({ description: 'The time between samples. Ask no more often than this.' }),
  samples: Type.Array(
    Type.Object({
      timeMs: Type.Number({ description: 'The end of the step, in milliseconds since 1970.' }),
      readsPerSec: Type.Number(),
      writesPerSec: Type.Number(),
      errorsPerSec: Type.Number({ description: 'Requests that failed through a fault of the cluster.' }),
      p50Ms: LatencySchema,
      p99Ms: LatencySchema,
    }),
    { description: 'Oldest first. The requests of all protocols, as in `/metrics`. Reads include scans.' },
  ),
})

export const MetricsQuery = StrictObject({
  node: Type.Optional(Type.Integer({ minimum: 1, description: 'By default the node that answers.' })),
  names: Type.Optional(
    Type.String({
      maxLength: 2_000,
      description:
        'Names from `/metrics` without labels, separated by commas. A name selects all of its series, and an unknown one selects none. By default, the answer only lists the names.',
    }),
  ),
  sinceMs: Type.Optional(SinceSchema),
})

/** `GET /v1/admin/metrics`: a sample for every ten seconds, for six hours or since the node started. */
export type MetricHistory = Info<typeof MetricHistorySchema>
export const MetricHistorySchema = Type.Object({
  timesMs: TimesSchema,
  series: Type.Array(
    Type.Object({
      name: Type.String({ description: 'With its labels, as in `/metrics`.' }),
      values: Type.Array(Nullable(Type.Number(), 'Null if it was not measured.'), {
        description: 'One for each of `timesMs`. Counters are totals, and not rates.',
      }),
    }),
  ),
  names: Type.Optional(Type.Array(Type.String(), { description: 'Without the parameter `names`: all names.' })),
})

export const HistoryQuery = StrictObject({
  node: Type.Optional(Type.Integer({ minimum: 1, description: 'By default this node, even if it has not joined.' })),
})

/** `GET /v1/admin/history`. A node sends it as text, so no schema serializes it. */
export interface NodeHistory {
  /** Oldest first. Each has `time`, `level`, `event` and further fields. */
  readonly events: readonly Readonly<Record<string, unknown>>[]
  /** A sample is shorter than `names` if series have appeared since. */
  readonly metrics: { readonly names: readonly string[]; readonly samples: readonly (readonly (number | null)[])[] }
}
