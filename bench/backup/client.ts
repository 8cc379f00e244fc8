import { createCipheriv } from 'node:crypto'
import { rm } from 'node:fs/promises'
import { setTimeout as pause } from 'node:timers/promises'
import { connect, restore } from 'cordillera'
import { serveJobs } from '../support/job-process.js'
import { KEY_KINDS, VALUE_BYTES } from '../support/keys.js'
import { Latencies } from '../support/latencies.js'

/** A process of the `backup` benchmark. It loads as the `grow` benchmark does. */
const BATCH = 500
const BATCHES_IN_FLIGHT = 8
const IN_FLIGHT = 64
const PROBE_MS = 5
const keyOf = KEY_KINDS.user

let db
let entries
/** Values are slices of this. It is the same in every process. */
let noise
let endCopy

serveJobs({
  async open(job) {
    entries = job.entries
    const random = createCipheriv('aes-128-ctr', Buffer.alloc(16), Buffer.alloc(16)).update(Buffer.alloc(4 << 20))
    noise = job.values === 'hex' ? Buffer.from(random.toString('hex')) : random
    db = connect(job.addresses, { valueEncoding: 'buffer' })
    await db.open()
  },

  async load({ from, to }) {
    let next = from
    await inParallel(BATCHES_IN_FLIGHT, async () => {
      while (next < to) {
        const operations = []
        for (; next < to && operations.length < BATCH; next++) {
          operations.push({ type: 'put', key: keyOf(next), value: valueAt(next) })
        }
        await db.batch(operations)
      }
    })
  },

  async scan() {
    const iterator = db.iterator()
    let count = 0
    for (let page = await iterator.nextv(1_000); page.length > 0; page = await iterator.nextv(1_000))
      count += page.length
    await iterator.close()
    if (count !== entries) throw new Error(`the scan found ${count} entries`)
  },

  backup: ({ location, prefix }) => db.backup(location, { prefix }),

  async restore({ location }) {
    const { written } = await restore(location, db)
    if (written !== entries) throw new Error(`the restore wrote ${written} entries`)
  },

  /** Repeats a backup or a restore until the job `end`. Resolves once entries are being copied. */
  begin: ({ what, location, prefix, bytesPerSecMax }) =>
    new Promise((onProgress, reject) => {
      const stop = new AbortController()
      const options = { prefix, bytesPerSecMax, onProgress, signal: stop.signal }
      const repeat = async () => {
        for (let round = 0; ; round++) {
          if (what === 'restore')
            await restore(location, db, { ...options, toKeyspace: `copy-${process.pid}-${round}` })
          else await rm(location, { recursive: true, force: true }).then(() => db.backup(location, options))
        }
      }
      const ended = repeat().catch((error) => (error.code === 'LEVEL_ABORTED' ? undefined : Promise.reject(error)))
      ended.catch(reject)
      endCopy = () => {
        stop.abort()
        return ended.then(() => db.close())
      }
    }),
  end: () => endCopy(),

  /** Returns the p99 of gets at a steady rate. A slow get does not delay the next one. */
  async gets({ seconds }) {
    const latencies = new Latencies()
    const probe = async () => {
      const [i, startedMs] = [Math.floor(Math.random() * entries), performance.now()]
      if (!(await db.get(keyOf(i)))?.equals(valueAt(i))) throw new Error(`the value of ${keyOf(i)} is missing or wrong`)
      latencies.record(performance.now() - startedMs)
    }
    const probes = []
    const timer = setInterval(() => probes.push(probe()), PROBE_MS)
    await pause(seconds * 1_000)
    clearInterval(timer)
    await Promise.all(probes)
    return latencies.percentile(99)
  },

  /** Overwrites random entries, and returns the puts per second. */
  puts: ({ seconds }) => rateOf(seconds, (i) => db.put(keyOf(i), valueAt(i))),
  getsInFlight: ({ seconds }) => rateOf(seconds, (i) => db.get(keyOf(i))),
})

/** Keeps calls for random entries in flight, and returns the calls per second. */
async function rateOf(seconds, call) {
  const endMs = performance.now() + seconds * 1_000
  let count = 0
  await inParallel(IN_FLIGHT, async () => {
    for (; performance.now() < endMs; count++) await call(Math.floor(Math.random() * entries))
  })
  return count / seconds
}

function inParallel(count, run) {
  return Promise.all(Array.from({ length: count }, run))
}

function valueAt(i) {
  const start = (i * (VALUE_BYTES + 1)) % (noise.length - VALUE_BYTES)
  return noise.subarray(start, start + VALUE_BYTES)
}
