import { once } from 'node:events'
import { createInterface } from 'node:readline'
import { setTimeout as pause } from 'node:timers/promises'
import { besideEtcd } from './etcd/etcd-cluster.mjs'
import { readFlags } from './support/flags.mjs'
import { KEY_KINDS, VALUE_BYTES } from './support/keys.mjs'
import { measure } from './support/measure.mjs'
import { describeRun, recordRun } from './support/run-record.mjs'
import { formatRows, median, reportErrors, rounded } from './support/summary.mjs'
import { CLIENTS } from './watch/clients.mjs'

/** Measures how soon a watch reports a write, here and in etcd, and what a watch costs writers. */
const flags = readFlags('watch', {
  rounds: { help: 'number of rounds', default: 3, quick: 1 },
  writes: { help: 'timed writes per round and watching node', default: 120, quick: 15 },
  warmup: { help: 'seconds of untimed writes per watching node', default: 17, quick: 0.2 },
  pause: { help: 'milliseconds between an event and the next write', default: 5 },
  seconds: { help: 'length of each throughput measurement', default: 5, quick: 1 },
  ranges: { help: 'number of ranges', default: 16 },
})

const VALUE = 'v'.repeat(VALUE_BYTES)
/** The spans do not overlap, so each write concerns only one of them. */
const ONE_RANGE = { start: '~a', end: '~z', keyOf: (i) => `~${KEY_KINDS.user(i)}` }
const ALL_RANGES = { start: '!', end: '~', keyOf: KEY_KINDS.even }
const DELAY_COLUMNS = [
  ['ms to the event', 'name'],
  ['from send p50', 'sentP50Ms', 2],
  ['p99', 'sentP99Ms', 2],
  ['from ack p50', 'ackedP50Ms', 2],
  ['p99', 'ackedP99Ms', 2],
]
const WRITE_COLUMNS = [
  ['PUT', 'name'],
  ['req/s', 'requestsPerSec', 0],
  ['p99 ms', 'p99Ms', 2],
  ['CPU µs/req', 'cpuMicrosPerRequest', 0],
  ['of unwatched', 'ratio', 2],
]

process.exitCode = await besideEtcd({ data: flags.data, initialRanges: flags.ranges }, compare)

async function compare({ cluster, etcd, version }) {
  const delays = await compareDelays(cluster, etcd)
  console.log(`${formatRows(delays, DELAY_COLUMNS)}\n`)
  const writes = await compareWrites(cluster)
  console.log(formatRows(writes, WRITE_COLUMNS))
  const { rounds, ranges, pause: pauseMs } = flags
  if (!flags.quick)
    recordRun({ ...describeRun(), benchmark: 'watch', etcd: version, rounds, ranges, pauseMs, delays, writes })
  return reportErrors(writes)
}

/** Watches at each node in turn. The scenarios alternate, so that all see the same machine. */
async function compareDelays({ nodes }, etcd) {
  const scenarios = [
    { name: 'one range', client: CLIENTS.cordillera, nodes, span: ONE_RANGE, samples: [] },
    { name: 'all ranges', client: CLIENTS.cordillera, nodes, span: ALL_RANGES, samples: [] },
    { name: 'etcd', client: CLIENTS.etcd, nodes: etcd.nodes, span: ALL_RANGES, samples: [] },
  ]
  for (const watcher of nodes.keys()) {
    // The previous node follows its spans for another 16 s, which would count as a second watch.
    const warmAtMs = performance.now() + flags.warmup * 1_000
    while (performance.now() < warmAtMs) for (const each of scenarios) await timeWrites(each, watcher, 0)
    for (let round = 0; round < flags.rounds; round++) {
      for (const each of scenarios) each.samples.push(...(await timeWrites(each, watcher, flags.pause)))
    }
  }
  return scenarios.map(({ name, samples }) => {
    const row = { name }
    for (const from of ['sent', 'acked']) {
      const sorted = samples.map((sample) => sample.seen - sample[from]).sort((a, b) => a - b)
      for (const percent of [50, 99])
        row[`${from}P${percent}Ms`] = rounded(sorted[Math.ceil((sorted.length * percent) / 100) - 1])
    }
    return row
  })
}

/** Watches at one node, and writes through all of them. */
async function timeWrites({ client, nodes, span }, watcher, pauseMs) {
  const samples = []
  const stream = await client.watch(nodes[watcher].url, span.start, span.end)
  const lines = createInterface({ input: stream })
  lines.on('line', (line) => client.hasEvents(line) && lines.emit('seen', performance.now()))
  for (let i = 0; i < flags.writes; i++) {
    const event = once(lines, 'seen')
    const key = span.keyOf(i)
    const sent = performance.now()
    const answer = await client.put(nodes[i % nodes.length].url, key, VALUE)
    const acked = performance.now()
    answer.resume()
    samples.push({ sent, acked, seen: (await event)[0] })
    if (pauseMs > 0) await pause(pauseMs)
  }
  lines.close()
  stream.destroy()
  return samples
}

/** Uses two keyspaces in the same range. */
async function compareWrites({ nodes }) {
  const stream = await nodes[0].fetch('/v1/watch?keyspace=watched')
  const reader = new AbortController()
  const reading = stream.body.pipeTo(new WritableStream(), reader).then(
    () => 'ended',
    () => 'aborted',
  )
  const job = { method: 'PUT', kind: 'hex', keys: 10_000, connections: 64, urls: nodes.map(({ url }) => url) }
  const run = (keyspace) =>
    measure({ ...job, keyspace, seconds: flags.seconds, warmupSeconds: flags.seconds / 2 }, nodes)
  const names = ['unwatched', 'watched']
  if (!flags.quick) await run('watched')
  const rounds = Array.from({ length: flags.rounds }, () => ({}))
  for (const [i, round] of rounds.entries()) {
    for (const name of i % 2 === 0 ? names : names.toReversed()) round[name] = await run(name)
  }
  reader.abort()
  if ((await reading) === 'ended') throw new Error('the watch ended during the measurement')
  return names.map((name) => {
    const middle = (figureOf) => rounded(median(rounds.map(figureOf)))
    const row = { name, ratio: middle((round) => round[name].requestsPerSec / round.unwatched.requestsPerSec) }
    for (const figure of ['requestsPerSec', 'p99Ms', 'cpuMicrosPerRequest'])
      row[figure] = middle((round) => round[name][figure])
    const errors = rounds.map((round) => round[name].errors).filter((one) => Object.keys(one).length > 0)
    return errors.length > 0 ? { ...row, errors } : row
  })
}
