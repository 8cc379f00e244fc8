import { createHash } from 'node:crypto'
import { serveJobs } from '../support/job-process.mjs'
import { Latencies } from '../support/latencies.mjs'
import { STORES } from '../support/stores.mjs'
import { Chooser } from './workloads.mjs'

/** The YCSB load generator, controlled by `ycsb.mjs`. A failed operation ends the run. */
const VALUE_BYTES = 1024
const VALUES = Array.from({ length: 256 }, (_, i) => Buffer.alloc(VALUE_BYTES, `${i} `))

let store
let count = 0

const keyOf = (record) => `user${createHash('sha1').update(`${record}`).digest('hex').slice(0, 20)}`
const anyValue = () => VALUES[Math.floor(Math.random() * VALUES.length)]

serveJobs({
  open({ via, addresses, urls }) {
    store = STORES[via]({ addresses, urls })
  },

  async load({ records, chains }) {
    const startedAt = performance.now()
    const latencies = new Latencies()
    await inChains(
      chains,
      () => count < records,
      latencies,
      () => store.write(keyOf(count++), anyValue()),
    )
    return { ...figuresOf(latencies), perSecond: (records * 1_000) / (performance.now() - startedAt) }
  },

  async run({ workload, chains, seconds }) {
    const chooser = new Chooser(workload, count)
    const inserting = new Set()
    const operations = {
      read: async () => {
        const value = await store.read(keyOf(chooser.record()))
        if (value?.length !== VALUE_BYTES) throw new Error('a record is missing or truncated')
      },
      update: () => store.write(keyOf(chooser.record()), anyValue()),
      insert: async () => {
        const record = count++
        inserting.add(record)
        await store.write(keyOf(record), anyValue())
        inserting.delete(record)
        chooser.count = Math.min(count, ...inserting)
      },
      scan: () => store.scan(keyOf(chooser.record()), chooser.scanRecords()),
      modify: async () => {
        const key = keyOf(chooser.record())
        await store.read(key)
        await store.write(key, anyValue())
      },
    }
    const latencies = new Latencies()
    const endsAt = performance.now() + seconds * 1_000
    await inChains(
      chains,
      () => performance.now() < endsAt,
      latencies,
      () => operations[chooser.operation()](),
    )
    return { ...figuresOf(latencies), perSecond: latencies.count / seconds }
  },

  close: () => store.close(),
})

async function inChains(chains, shouldContinue, latencies, run) {
  const chain = async () => {
    while (shouldContinue()) {
      const startedAt = performance.now()
      await run()
      latencies.record(performance.now() - startedAt)
    }
  }
  await Promise.all(Array.from({ length: chains }, chain))
}

function figuresOf(latencies) {
  return { p50Ms: latencies.percentile(50), p99Ms: latencies.percentile(99) }
}
