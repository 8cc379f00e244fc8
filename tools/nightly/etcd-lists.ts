import assert from 'node:assert/strict'
import { createCipheriv, createHash } from 'node:crypto'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { type IncomingMessage, request } from 'node:http'
import { tmpdir } from 'node:os'
import { basename, join } from 'node:path'
import { parseArgs } from 'node:util'
import { Etcd3, type IKeyValue } from 'etcd3'
import { LocalCluster } from '../local-cluster.ts'
import { anonymousBytes, createMemoryGroup, removeMemoryGroup } from '../memory-group.ts'

/**
 * Lists 1 GiB in one answer from a node in a control group of 1 GiB, over gRPC and as JSON. The
 * values are as large as Helm's secrets, and no list has a deadline. `--mib` sets the amount.
 * Needs root, and about 3 GiB for the client.
 */
const { values: flags } = parseArgs({ options: { mib: { type: 'string', default: '1024' } } })
const MIB = 2 ** 20
const VALUE_BYTES = MIB / 4
const PUTS_IN_FLIGHT = 8
const CONCURRENT_LISTS = 16
const keyCount = (Number(flags.mib) * MIB) / VALUE_BYTES

const ZEROS = Buffer.alloc(VALUE_BYTES)
const keyOf = (i: number) => Buffer.from(`/secrets/${String(i).padStart(9, '0')}`)
/** Reproducible, and impossible to compress. */
const bytesOf = (i: number) =>
  createCipheriv('aes-256-ctr', createHash('sha256').update(`${i}`).digest(), ZEROS.subarray(0, 16)).update(ZEROS)

function checkEntry({ key, value }: Pick<IKeyValue, 'key' | 'value'>, i: number) {
  assert(key.equals(keyOf(i)) && value.equals(bytesOf(i)), `entry ${i} is wrong`)
}

async function load() {
  let next = 0
  const write = async () => {
    for (let i = next++; i < keyCount; i = next++) {
      await kv.put({ key: keyOf(i), value: bytesOf(i) }, { deadline: Date.now() + 60_000 })
    }
  }
  await Promise.all(Array.from({ length: PUTS_IN_FLIGHT }, write))
}

/** The node has to count as many keys as it lists, if there are more. */
async function list(from: number, limit: number) {
  const end = Math.min(keyCount, from + 2 * limit)
  const { kvs, count, more } = await kv.range({ key: keyOf(from), range_end: keyOf(end), limit })
  assert.deepEqual([kvs.length, Number(count), more], [limit, end - from, from + limit < end])
  for (const [i, entry] of kvs.entries()) checkEntry(entry, from + i)
}

function listConcurrently() {
  const limit = Math.floor(keyCount / CONCURRENT_LISTS)
  return Promise.all(Array.from({ length: CONCURRENT_LISTS }, (_, i) => list(i * limit, limit)))
}

/** The last key is overwritten and compacted once the answer has begun. */
async function listJson() {
  const body = JSON.stringify({ key: keyOf(0).toString('base64'), range_end: keyOf(keyCount).toString('base64') })
  const sent = request(`${node.etcdUrl}/v3/kv/range`, { method: 'POST' }).end(body)
  const [response] = (await once(sent, 'response')) as [IncomingMessage]
  assert.equal(response.statusCode, 200)
  const { header } = await kv.put({ key: keyOf(keyCount - 1), value: Buffer.from('changed') })
  await kv.compact({ revision: header.revision, physical: true })
  // No string can hold the whole answer, so this parses each object that has no other inside.
  let [text, entries] = ['', 0]
  for await (const chunk of response.setEncoding('latin1')) {
    const [first, ...others] = chunk.split('}')
    text += first
    for (const next of others) {
      const { key, value } = text.includes('{') ? JSON.parse(`${text.slice(text.lastIndexOf('{'))}}`) : {}
      if (key) checkEntry({ key: Buffer.from(key, 'base64'), value: Buffer.from(value, 'base64') }, entries++)
      text = next
    }
  }
  assert.equal(entries, keyCount)
}

async function measure(name: string, step: () => Promise<unknown>) {
  const startMs = performance.now()
  let peakBytes = 0
  const timer = setInterval(() => (peakBytes = Math.max(peakBytes, anonymousBytes(group.path))), 20)
  await step().finally(() => clearInterval(timer))
  const seconds = Math.round((performance.now() - startMs) / 1_000)
  console.log(`${name}: ${seconds} s, and at most ${Math.round(peakBytes / MIB)} MiB without the file cache`)
}

const directory = mkdtempSync(join(tmpdir(), 'cordillera-etcd-lists-'))
process.on('exit', () => rmSync(directory, { recursive: true, force: true, maxRetries: 5 }))
const group = createMemoryGroup(basename(directory), 1024 * MIB)
const cluster = await LocalCluster.create({ directory, nodes: 1, etcd: true })
const node = cluster.nodes[0]!
const client = new Etcd3({ hosts: node.etcdAddress, grpcOptions: { 'grpc.max_receive_message_length': -1 } })
const { kv } = client
try {
  node.launcher = group.launcher
  await cluster.start()
  await measure(`load ${flags.mib} MiB`, load)
  await measure('one list over gRPC', () => list(0, keyCount))
  await measure(`${CONCURRENT_LISTS} lists at once`, listConcurrently)
  await measure('one list as JSON, during a compaction', listJson)
} catch (error) {
  console.error(node.log(40))
  throw error
} finally {
  client.close()
  await cluster.close()
  await removeMemoryGroup(group.path)
}
