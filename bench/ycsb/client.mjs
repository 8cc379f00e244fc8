import { createHash, randomBytes } from 'node:crypto'
import { serveJobs } from '../support/job-process.mjs'
import { Latencies } from '../support/latencies.mjs'
import { STORES } from './stores.mjs'
import { Chooser } from './workloads.mjs'

/** The YCSB load generator, controlled by `ycsb.mjs`. A failed operation ends the run. */
const VALUE_BYTES = 1024
/** Random text, which hardly compresses. */
const VALUES = Array.from({ length: 256 }, () => Buffer.from(randomBytes((VALUE_BYTES * 3) / 4).toString('base64')))

/** The stores of one system, by API. They hold the same records. */
let stores
let count = 0

const keyOf = (record) => `user${createHash('sha1').update(`${record}`).digest('hex').slice(0, 20)}`
const anyValue = () => VALUES[Math.floor(Math.random() * VALUES.length)]

serveJobs({
  open({ system, addresses, urls }) {
    const { client, http } = STORES[system]
    stores = { client: client(addresses), http: http(urls) }
  },

  load({ records, chains }) {
    const insert = () => stores.client.write(keyOf(count++), anyValue())
    return measure(chains, () => count < records, insert)
  },

  run({ workload, via, chains, seconds }) {
    const store = stores[via]
    const chooser = new Chooser(workload, count)
    const inserting = new Set()
    const operations = {
      read: async () => checkValue(await store.read(keyOf(chooser.record()))),
      update: () => store.write(keyOf(chooser.record()), anyValue()),
      insert: async () => {
        const record = count++
        inserting.add(record)
        await store.write(keyOf(record), anyValue())
        inserting.delete(record)
        chooser.count = Math.min(count, ...inserting)
      },
      scan: async () => {
        const limit = chooser.scanRecords()
        const values = await store.scan(keyOf(chooser.record()), limit)
        if (values.length === 0 || values.length > limit) throw new Error(`${values.length} of ${limit} were scanned`)
        for (const value of values) checkValue(value)
      },
      modify: async () => {
        const key = keyOf(chooser.record())
        checkValue(await store.read(key))
        await store.write(key, anyValue())
      },
    }
    const endsAt = performance.now() + seconds * 1_000
    const operate = () => operations[chooser.operation()]()
    return measure(chains, () => performance.now() < endsAt, operate)
  },
})

function checkValue(value) {
  if (value?.length !== VALUE_BYTES) throw new Error('a record is missing or truncated')
}

/** Keeps `chains` operations in flight. The time runs until the last of them has ended. */
async function measure(chains, shouldContinue, operate) {
  const latencies = new Latencies()
  const openedAt = performance.now()
  const chain = async () => {
    while (shouldContinue()) {
      const startedAt = performance.now()
      await operate()
      latencies.record(performance.now() - startedAt)
    }
  }
  await Promise.all(Array.from({ length: chains }, chain))
  return {
    operations: latencies.count,
    perSecond: (latencies.count * 1_000) / (performance.now() - openedAt),
    p50Ms: latencies.percentile(50),
    p99Ms: latencies.percentile(99),
  }
}
