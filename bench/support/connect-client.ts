import type { Cordillera } from 'cordillera'
import { serveJobs } from './job-process.ts'
import { anyOf, VALUE_BYTES } from './keys.ts'
import { MeasuringWindow, type OnWindow, type Timing } from './latencies.ts'

/**
 * The load generator for `connect()`. Like a real application it lives for the whole run, so it
 * stays warm between measurements. `etcd/client.go` is its twin.
 */
const BATCH = 100
const SCAN = 50

let db: Cordillera<string, Buffer>
let keys: string[]
let values: Buffer[]

const OPERATIONS = {
  put: { counts: 1, run: () => db.put(anyOf(keys), anyOf(values)) },
  get: { counts: 1, run: readOne },
  scan: { counts: 1, run: () => db.iterator({ gte: anyOf(keys), limit: SCAN }).all() },
  /** Adjacent keys, as in a bulk load. Most of these batches touch one range. */
  batch: { counts: BATCH, run: () => db.batch(neighbours().map(putOf)) },
  /** Random keys from all ranges. */
  spread: { counts: BATCH, run: () => db.batch(Array.from({ length: BATCH }, () => putOf(anyOf(keys)))) },
}

export type Operation = keyof typeof OPERATIONS
export type ConnectJobs = typeof jobs

const jobs = serveJobs({
  async open(job: { keys: string[]; values: string[]; library: string; addresses: string[] }) {
    const { connect }: typeof import('cordillera') = await import(job.library)
    db = connect(job.addresses, { valueEncoding: 'buffer' })
    keys = job.keys.sort()
    values = job.values.map((value) => Buffer.from(value, 'base64'))
    for (let at = 0; at < keys.length; at += 1_000) await db.batch(keys.slice(at, at + 1_000).map(putOf))
  },

  async measure(job: Timing & { operation: Operation; inFlight: number }, sendEvent: OnWindow) {
    const { run, counts } = OPERATIONS[job.operation]
    const figures = await new MeasuringWindow().drive(run, job, sendEvent)
    return { ...figures, operations: figures.operations * counts }
  },
})

async function readOne() {
  const value = await db.get(anyOf(keys))
  if (value?.length !== VALUE_BYTES) throw new Error('A value is missing or truncated.')
}

function neighbours() {
  const from = Math.floor(Math.random() * (keys.length - BATCH))
  return keys.slice(from, from + BATCH)
}

function putOf(key: string) {
  return { type: 'put' as const, key, value: anyOf(values) }
}
