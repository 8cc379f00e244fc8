import { fork } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import { cpuSecondsOf, LocalCluster } from '../tools/local-cluster.mjs'
import { startBare } from './support/bare.mjs'
import { readFlags } from './support/flags.mjs'
import { fill, measure } from './support/measure.mjs'
import { describeRun, makeRunDirectory, recordRun } from './support/run-record.mjs'
import { formatRows, median, rounded } from './support/summary.mjs'

/**
 * Compares PUTs to Cordillera, a bare server and a minimal replicated store (`ceiling/node.mjs`).
 * The minimal store shows how fast replication can be on this machine.
 */
const flags = readFlags('ceiling', {
  rounds: { help: 'number of rounds', default: 5, quick: 1 },
  seconds: { help: 'length of each measurement', default: 5, quick: 1 },
})

const options = {
  rounds: flags.rounds,
  seconds: flags.seconds,
  warmupSeconds: flags.quick ? 0.2 : 1,
  keys: flags.quick ? 1_000 : 20_000,
}
/** Gives V8 time to optimize the hot paths. */
const FIRST_WARMUP_SECONDS = flags.quick ? 0.5 : 20
const COLUMNS = [
  ['', 'name'],
  ['req/s', 'requestsPerSec', 0],
  ['CPU µs/req', 'cpuMicrosPerRequest', 0],
  ['of bare', 'ofBare', 2],
  ['of ceiling', 'ofCeiling', 2],
]

async function startCeiling(directory) {
  const children = [0, 1, 2].map((id) =>
    fork(fileURLToPath(new URL('ceiling/node.mjs', import.meta.url)), [id, directory]),
  )
  const ports = await Promise.all(
    children.map((child) => new Promise((done, failed) => child.once('message', done).once('exit', failed))),
  )
  for (const child of children) child.send(ports.map(({ peerPort }) => peerPort))
  const nodes = ports.map(({ port }, id) => ({
    url: `http://127.0.0.1:${port}`,
    cpuSeconds: () => cpuSecondsOf(children[id].pid),
  }))
  const stop = () => {
    for (const child of children) child.disconnect()
  }
  return { nodes, stop }
}

async function main() {
  const directory = makeRunDirectory(flags.data)
  const cluster = await LocalCluster.create({ directory })
  const [bare, ceiling] = await Promise.all([startBare(), startCeiling(directory)])
  try {
    await cluster.start()
    const stores = [
      ['bare', [bare]],
      ['ceiling', ceiling.nodes],
      ['cordillera', cluster.nodes],
    ]
    const job = (nodes, connections) => ({
      kind: 'hex',
      method: 'PUT',
      connections,
      urls: nodes.map(({ url }) => url),
      ...options,
    })
    for (const [, nodes] of stores) {
      await fill(job(nodes, 64))
      await measure({ ...job(nodes, 64), seconds: FIRST_WARMUP_SECONDS }, [])
    }
    const rounds = []
    for (let round = 0; round < options.rounds; round++) {
      const figures = new Map()
      for (const connections of [64, 256]) {
        for (const [store, nodes] of round % 2 === 0 ? stores : stores.toReversed()) {
          for (const target of store === 'bare' ? ['one'] : ['one', 'all']) {
            const asked = target === 'one' ? nodes.slice(0, 1) : nodes
            const figure = await measure(job(asked, connections), nodes)
            if (Object.keys(figure.errors).length > 0) throw new Error(`${store}: ${JSON.stringify(figure.errors)}`)
            figures.set(`${store}-${connections}-${target}`, figure)
          }
        }
      }
      rounds.push(figures)
    }
    report(rounds)
  } finally {
    bare.stop()
    ceiling.stop()
    await cluster.close()
  }
}

function report(rounds) {
  const rows = [...rounds[0].keys()].sort().map((name) => {
    const [, connections, target] = name.split('-')
    const middle = (figureOf) => rounded(median(rounds.map(figureOf)))
    const beside = (other) => middle((round) => round.get(name).requestsPerSec / round.get(other).requestsPerSec)
    return {
      name,
      requestsPerSec: middle((round) => round.get(name).requestsPerSec),
      cpuMicrosPerRequest: middle((round) => round.get(name).cpuMicrosPerRequest),
      ofBare: beside(`bare-${connections}-one`),
      ofCeiling: beside(`ceiling-${connections}-${target}`),
    }
  })
  const run = { ...describeRun(), benchmark: 'ceiling', ...options, rows }
  console.log(`\nMedians of ${options.rounds} rounds of ${options.seconds} s, ${run.commit}\n`)
  console.log(formatRows(rows, COLUMNS))
  if (!flags.quick) recordRun(run)
}

await main()
