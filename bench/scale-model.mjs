import { simulateScaleOut } from '@cordillera/simulator'
import { turnsOfNode } from '../packages/simulator/dist/testing/turns-of-node.js'
import { latestRows } from './scale/results.mjs'
import { readFlags } from './support/flags.mjs'
import { formatRows } from './support/summary.mjs'

/** Runs the scale benchmark in the simulator, and compares it with the recorded runs. */
const flags = readFlags('scale-model', {
  sizes: { help: 'numbers of nodes; 50:9600 sets the operations in flight too', default: '3,6,9' },
  workloads: { help: 'put or read (95 % gets)', default: 'put,read' },
  seed: { help: 'seed of the simulator', default: 1 },
})
const WRITE_SHARES = { put: 1, read: 0.05 }
const IN_FLIGHT = 1_200
const COLUMNS = [
  ['', 'name'],
  ['in flight', 'inFlight', 0],
  ['ops/s', 'perSec', 0],
  ['of measured', 'ratio', 2],
  ['ranges', 'ranges', 0],
  ['settled s', 'settledSec', 0],
  ['moves', 'moves', 0],
  ['oracle %', 'oracle', 0],
  ['mean %', 'mean', 0],
]

const steps = flags.sizes.split(',').map((step) => {
  const [nodes, inFlight = IN_FLIGHT] = step.split(':').map(Number)
  return { nodes, inFlight }
})
const rows = []
for (const workload of flags.workloads.split(',')) {
  const writeShare = WRITE_SHARES[workload]
  if (writeShare === undefined) throw new Error('--workloads must be a list of put, read')
  for await (const result of simulateScaleOut({ seed: flags.seed, runTurns: turnsOfNode, steps, writeShare })) {
    const { nodes, inFlight, perSec, utilizations, oracleUtilization } = result
    const measured = inFlight === IN_FLIGHT ? latestRows().get(`cordillera ${workload} connect ${nodes}`) : undefined
    const mean = (100 * utilizations.reduce((a, b) => a + b)) / nodes
    const ratio = measured && perSec / measured.perSec
    rows.push({ ...result, name: `${workload} ${nodes}`, ratio, oracle: 100 * oracleUtilization, mean })
    console.error(`${workload} on ${nodes} nodes: ${perSec.toFixed(0)} ops/s`)
  }
}
console.log(formatRows(rows, COLUMNS))
