import { type Flags, namesOf } from '../support/flags.ts'

const PUTS = { operation: 'put', keys: 'uniform', valueBytes: 16_384, nodes: 6, hasEtcd: true, settings: {} } as const

/** Every case starts with three nodes, and grows to `nodes`. */
export const CASES = {
  put: PUTS,
  get: { ...PUTS, operation: 'get' },
  'put-9': { ...PUTS, nodes: 9 },
  // These links would need many minutes to fill each range to the default of 64 MiB.
  'new-keys': {
    ...PUTS,
    keys: 'new',
    hasEtcd: false,
    settings: { rangeSplitBytes: 4 * 2 ** 20, rangeMergeBytes: 2 ** 20 },
  },
} as const

export const FIRST_NODES = 3
export const IN_FLIGHT_PER_NODE = 8

export const OPTIONS = {
  cases: { help: 'what to run', listOf: namesOf(CASES), default: 'put' },
  before: { help: 'seconds of load on three nodes', default: 120, quick: 4 },
  after: { help: 'seconds of load after the others start', default: 180, quick: 8 },
  etcd: { help: 'seconds of load on each size of etcd; 0 skips it', default: 60, quick: 2 },
  step: { help: 'seconds between two samples', default: 10, quick: 2 },
  mbit: { help: "Mbit/s of each node's link, each way", default: 8 },
  mtu: { help: 'bytes in a packet; small ones cost CPU time', default: 9_000 },
  'queue-ms': { help: 'how long a full link holds packets', default: 250 },
  'value-bytes': { help: 'instead of 16 KiB', default: 0 },
  'in-flight': { help: 'instead of 8 requests per node of the grown cluster', default: 0 },
  'data-mib': { help: 'data that is written before the links are limited', default: 4, quick: 1 },
}

export type CaseName = keyof typeof CASES
export type Plan = ReturnType<typeof planOf>

/** Combines a case with the command line. The plan holds everything that shapes a run. */
export function planOf(name: CaseName, flags: Omit<Flags<typeof OPTIONS>, 'cases'> & { quick?: boolean }) {
  const { hasEtcd, ...load } = CASES[name]
  const valueBytes = flags['value-bytes'] || load.valueBytes
  const plan = {
    name,
    ...load,
    valueBytes,
    keyCount: Math.ceil((flags['data-mib'] * 2 ** 20) / valueBytes),
    inFlight: flags['in-flight'] || IN_FLIGHT_PER_NODE * load.nodes,
    linksMbit: Array.from({ length: load.nodes }, () => flags.mbit),
    mtu: flags.mtu,
    queueMs: flags['queue-ms'],
    isQuick: flags.quick,
    stepSeconds: flags.step,
    beforeSeconds: flags.before,
    afterSeconds: flags.after,
    etcdSeconds: hasEtcd ? flags.etcd : 0,
  }
  const hasWholeSteps = [flags.before, flags.after, plan.etcdSeconds].every((seconds) => seconds % flags.step === 0)
  if (!hasWholeSteps || flags.before === 0 || flags.after === 0) {
    throw new Error('--before, --after and --etcd must be multiples of --step, and only --etcd may be 0.')
  }
  if (plan.keyCount === 0 || flags.mbit === 0) throw new Error('--data-mib and --mbit must be positive.')
  if (plan.inFlight < plan.nodes) throw new Error('--in-flight must be at least the number of nodes.')
  return plan
}

/**
 * The numbers of members with which etcd runs. Each member keeps a copy, so more of them serve more
 * gets. They only slow puts down, which would be an unfair comparison with our three copies.
 */
export function etcdSizesOf({ etcdSeconds, operation, nodes }: Plan): number[] {
  if (etcdSeconds === 0) return []
  return operation === 'get' ? [FIRST_NODES, nodes] : [FIRST_NODES]
}
