import { request } from 'node:http'
import { text } from 'node:stream/consumers'
import { setTimeout as pause } from 'node:timers/promises'
import { LocalCluster } from '../tools/local-cluster.js'
import { EtcdCluster, etcdVersion } from './etcd/etcd-cluster.js'
import { DelayedLinks } from './latency/delayed-links.js'
import { readFlags } from './support/flags.js'
import { Latencies } from './support/latencies.js'
import { makeRunDirectory } from './support/run-directory.js'
import { formatRows } from './support/summary.js'

/**
 * Counts the round trips of each operation, with a fixed delay between all nodes and none to the
 * clients. The oracle and the two ranges are each led by a different node, which is the worst case.
 */
const flags = readFlags('latency', {
  'round-trip': { help: 'milliseconds between any two nodes and back', default: 100, quick: 20 },
  calls: { help: 'calls of each client', default: 25, quick: 3 },
})
const { 'round-trip': roundTripMs, calls } = flags

/** The gateway is the leader of the first key's range, the oracle's node, or the third node. */
const CASES = [
  { operation: 'get', gateway: 'leader', clients: 1 },
  { operation: 'get', gateway: 'leader', clients: 12 },
  { operation: 'put', gateway: 'leader', clients: 1 },
  { operation: 'put', gateway: 'leader', clients: 12 },
  { operation: 'batch', gateway: 'leader', clients: 1 },
  { operation: 'batch', gateway: 'leader', clients: 12 },
  { operation: 'get', gateway: 'other', clients: 12 },
  { operation: 'put', gateway: 'other', clients: 12 },
  { operation: 'put', gateway: 'oracle', clients: 12 },
]
const COLUMNS = [
  ['round trips', 'name'],
  ['median', 'median', 2],
  ['max', 'max', 2],
  ['etcd median', 'etcdMedian', 2],
  ['etcd max', 'etcdMax', 2],
]

const base64 = (key) => Buffer.from(key).toString('base64')
const etcdPut = (key) => ({ key: base64(key), value: base64('v') })
/** Keys that begin with `1` and `z` lie in different ranges. */
const batchKeys = (name) => [`1${name}`, `z${name}`]
const OPERATIONS = {
  cordillera: {
    get: () => ['GET', '/v1/kv/1'],
    put: (name) => ['PUT', `/v1/kv/1${name}`, 'v'],
    batch: (name) => ['POST', '/v1/batch', { ops: batchKeys(name).map((key) => ({ op: 'put', key, value: 'v' })) }],
  },
  etcd: {
    get: () => ['POST', '/v3/kv/range', { key: base64('1') }],
    put: (name) => ['POST', '/v3/kv/put', etcdPut(`1${name}`)],
    batch: (name) => ['POST', '/v3/kv/txn', { success: batchKeys(name).map((key) => ({ requestPut: etcdPut(key) })) }],
  },
}

await main()

async function main() {
  const version = etcdVersion()
  const directory = makeRunDirectory(flags.data)
  const links = new DelayedLinks(roundTripMs)
  try {
    const ours = await measureCordillera(directory, links)
    const theirs = version === undefined ? [] : await measureEtcd(directory, links)
    const rows = CASES.map(({ operation, gateway, clients }, i) => ({
      name: `${operation}, ${gateway}, ${clients} ${clients === 1 ? 'client' : 'clients'}`,
      ...ours[i],
      etcdMedian: theirs[i]?.median,
      etcdMax: theirs[i]?.max,
    }))
    console.log(formatRows(rows, version === undefined ? COLUMNS.slice(0, 3) : COLUMNS))
  } finally {
    links.close()
  }
}

async function measureCordillera(directory, links) {
  const cluster = await LocalCluster.create({ directory, initialRanges: 2 })
  const [oracle, leader, other] = cluster.nodes
  let bootstrapAddress
  for (const node of cluster.nodes) {
    const address = `127.0.0.1:${await links.proxy(Number(node.peerAddress.split(':')[1]))}`
    node.flags = [
      ...(bootstrapAddress === undefined ? node.flags : ['--join', bootstrapAddress]),
      '--advertise',
      address,
    ]
    bootstrapAddress ??= address
  }
  try {
    await cluster.start()
    await send(oracle.url, 'PUT', '/v1/admin/settings', { placementEnabled: false })
    for (const [i, node] of cluster.nodes.entries()) await makeLeader(node, i)
    await send(leader.url, 'PUT', '/v1/kv/1', 'v')
    return await measureCases(OPERATIONS.cordillera, { oracle, leader, other })
  } finally {
    await cluster.close()
  }
}

/** `position` counts the ranges in key order. */
async function makeLeader(node, position) {
  const nodeId = await node.nodeId()
  for (let tries = 0; tries < 30; tries++) {
    const { rangeId, leader } = (await node.json('/v1/admin/ranges')).ranges[position]
    if (leader === nodeId) return
    // A refusal usually means that the previous transfer is still under way.
    await send(node.url, 'POST', `/v1/admin/ranges/${rangeId}/transfer-leader`, { node: nodeId }).catch(() => {})
    await pause(10 * roundTripMs)
  }
  throw new Error(`${node.name} did not become the leader\n${node.log()}`)
}

/** etcd has no oracle, so a follower takes that part. */
async function measureEtcd(directory, links) {
  const etcd = await EtcdCluster.create({ directory, advertisedPort: (port) => links.proxy(port) })
  try {
    await etcd.start()
    const [leader, oracle, other] = etcd.nodes
    const rows = await measureCases(OPERATIONS.etcd, { oracle, leader, other })
    await etcd.checkLeader()
    return rows
  } finally {
    await etcd.close()
  }
}

async function measureCases(operations, gateways) {
  const rows = []
  for (const { operation, gateway, clients } of CASES) {
    const latencies = new Latencies()
    const client = async (_, id) => {
      for (let i = 0; i < calls; i++) {
        // Without the pause, the clients would fall into step and share all their requests.
        await pause(Math.random() * roundTripMs)
        const startedAt = performance.now()
        await send(gateways[gateway].url, ...operations[operation](`${id}-${i}`))
        latencies.record(performance.now() - startedAt)
      }
    }
    await Promise.all(Array.from({ length: clients }, client))
    rows.push({ median: latencies.percentile(50) / roundTripMs, max: latencies.percentile(100) / roundTripMs })
  }
  return rows
}

async function send(url, method, path, body) {
  const isJson = typeof body === 'object'
  const sent = request(url + path, { method, headers: isJson ? { 'content-type': 'application/json' } : {} })
  const response = await new Promise((resolve, reject) => {
    sent
      .on('response', resolve)
      .on('error', reject)
      .end(isJson ? JSON.stringify(body) : body)
  })
  const answer = await text(response)
  if (response.statusCode >= 300) throw new Error(`${method} ${path}: ${response.statusCode} ${answer}`)
}
