import { loadEndpoints } from './scale/endpoints.mjs'
import { compareTwins } from './scale/twins.mjs'
import { readFlags } from './support/flags.mjs'

/**
 * Measures what more nodes gain. On one machine, it projects the gain from CPU time. With
 * `--endpoints`, it loads real machines instead. A failed request ends the run.
 */
const COMMON = {
  workloads: { help: 'read is 95 % gets', listOf: ['read', 'put', 'transaction'], default: 'read,put' },
  endpoints: { help: 'load a running cluster instead: its HTTP URLs; add --help for its options' },
}
const TWINS = {
  nodes: { help: 'nodes on each side; 3 shows the noise', oneOf: ['3', '6', '9'], default: '9', quick: '3' },
  calls: { help: 'calls in a wave, per three nodes; a quarter as many transactions', default: 400, quick: 40 },
  keys: { help: 'keys per three nodes', default: 10_000, quick: 500 },
  warmup: { help: 'waves of each workload before its first round', default: 100, quick: 2 },
  waves: { help: 'waves in a round', default: 25, quick: 3 },
  rounds: { help: 'number of rounds', default: 4, quick: 1 },
}
const ENDPOINTS = {
  via: { help: 'how to send', listOf: ['connect', 'http'], default: 'connect,http' },
  calls: { help: 'calls in flight; a quarter as many transactions', default: 1_200, quick: 24 },
  keys: { help: 'number of keys', default: 50_000, quick: 500 },
  warmup: { help: 'seconds of each load before it is measured', default: 20, quick: 1 },
  seconds: { help: 'length of each measurement', default: 30, quick: 1 },
}

const hasEndpoints = process.argv.some((word) => word.startsWith('--endpoints'))
const flags = readFlags('scale', { ...COMMON, ...(hasEndpoints ? ENDPOINTS : TWINS) })
await (hasEndpoints ? loadEndpoints : compareTwins)(flags)
