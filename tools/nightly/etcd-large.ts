import assert from 'node:assert/strict'
import { createCipheriv, createHash } from 'node:crypto'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { Etcd3, type IKeyValue } from 'etcd3'
import { LocalCluster } from '../local-cluster.ts'

/**
 * Loads one node through the etcd API with more than the 8 GB that etcd advises. Then it restarts
 * the node, and checks gets, puts and a watch. `--gb` sets the size, and `TMPDIR` the disk.
 */
const { values: flags } = parseArgs({ options: { gb: { type: 'string', default: '10' } } })
const VALUE_BYTES = 10_000
const PUTS_PER_TXN = 100
const TXNS_IN_FLIGHT = 4
const SAMPLES = 500
const KEYS_PER_COUNT = 100_000
/** The time that a request without a deadline gets. A slower write fails the run at its end. */
const WRITE_MS_MAX = 7_000
/** A node verifies all its tables when it starts. */
const START_MS = 30_000 + 20_000 * Number(flags.gb)
const keyCount = PUTS_PER_TXN * Math.ceil((Number(flags.gb) * 1e9) / VALUE_BYTES / PUTS_PER_TXN)
assert(keyCount >= SAMPLES, '--gb must be at least 0.005')

const ZEROS = Buffer.alloc(VALUE_BYTES)
const keyOf = (i: number) => `/large/${String(i).padStart(9, '0')}`
/** Reproducible, and impossible to compress. */
const bytesOf = (i: number) =>
  createCipheriv('aes-256-ctr', createHash('sha256').update(`${i}`).digest(), ZEROS.subarray(0, 16)).update(ZEROS)
const report = (text: string) => console.log(`${Math.round(performance.now() / 1_000)} s: ${text}`)
const withLongestDeadline = () => ({ deadline: Date.now() + 60_000 })
let slowestMs = 0

async function load(client: Etcd3) {
  let next = 0
  const write = async () => {
    while (next < keyCount) {
      const from = next
      next += PUTS_PER_TXN
      const put = (_: unknown, i: number) => ({
        request_put: { key: Buffer.from(keyOf(from + i)), value: bytesOf(from + i) },
      })
      const startMs = performance.now()
      await client.kv.txn({ success: Array.from({ length: PUTS_PER_TXN }, put) }, withLongestDeadline())
      slowestMs = Math.max(slowestMs, Math.round(performance.now() - startMs))
      const gb = ((from + PUTS_PER_TXN) * VALUE_BYTES) / 1e9
      if (Number.isInteger(gb)) report(`${gb} GB; the slowest transaction took ${slowestMs} ms`)
    }
  }
  await Promise.all(Array.from({ length: TXNS_IN_FLIGHT }, write))
  report(`loaded ${flags.gb} GB in ${keyCount} keys`)
}

/** Calls `use` for keys from all over the data, one at a time. */
async function sample(name: string, use: (i: number) => Promise<unknown>) {
  const timesMs = []
  for (let i = 0; i < SAMPLES; i++) {
    const startMs = performance.now()
    await use(Math.floor((i * (keyCount - 1)) / (SAMPLES - 1)))
    timesMs.push(performance.now() - startMs)
  }
  timesMs.sort((a, b) => a - b)
  report(
    `${SAMPLES} ${name}: p50 ${timesMs[SAMPLES / 2]!.toFixed(1)} ms, p99 ${timesMs[SAMPLES * 0.99]!.toFixed(1)} ms`,
  )
}

async function check(client: Etcd3) {
  await sample('gets', async (i) => assert.deepEqual(await client.get(keyOf(i)).buffer(), bytesOf(i)))
  await sample('puts', (i) => client.put(keyOf(i)).value('second').exec())
  const watcher = await client.watch().prefix('/large/').withPreviousKV().create()
  await sample('puts until a watch of all keys saw them', async (i) => {
    const seen = once(watcher, 'put', { signal: AbortSignal.timeout(30_000) }) as Promise<[IKeyValue, IKeyValue]>
    const [[entry, before]] = await Promise.all([seen, client.put(keyOf(i)).value('third').exec()])
    assert.deepEqual([entry.key, entry.version, before.value, entry.value].map(String), [
      keyOf(i),
      '3',
      'second',
      'third',
    ])
  })
  await watcher.cancel()
  // A count reads its values from the disk, so one request could not count them all in time.
  for (let from = 0; from < keyCount; from += KEYS_PER_COUNT) {
    const [key, range_end] = [Buffer.from(keyOf(from)), Buffer.from(keyOf(from + KEYS_PER_COUNT))]
    const { count } = await client.kv.range({ key, range_end, count_only: true }, withLongestDeadline())
    assert.equal(Number(count), Math.min(KEYS_PER_COUNT, keyCount - from))
  }
  report('counted all keys')
}

const directory = mkdtempSync(join(tmpdir(), 'cordillera-etcd-large-'))
process.on('exit', () => rmSync(directory, { recursive: true, force: true, maxRetries: 5 }))
const cluster = await LocalCluster.create({ directory, nodes: 1, etcd: true })
const node = cluster.nodes[0]!
try {
  for (const step of [load, check]) {
    node.start()
    await node.waitUntilReady(START_MS)
    report('the node is ready')
    const client = new Etcd3({ hosts: node.etcdAddress })
    await step(client).finally(() => client.close())
    await node.kill()
  }
  assert(slowestMs < WRITE_MS_MAX, `a transaction took ${slowestMs} ms`)
} catch (error) {
  console.error(node.log(40))
  throw error
} finally {
  await cluster.close()
}
