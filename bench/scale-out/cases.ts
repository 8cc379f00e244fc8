const PUTS = { operation: 'put', via: 'connect', keys: 'uniform', valueBytes: 16_384, nodes: 6 }
const GETS = { ...PUTS, operation: 'get' }

/**
 * Every case starts with three nodes, and grows to `nodes`. The link of the last node has
 * `lastLinkFraction` of the others' speed.
 */
export const CASES = {
  put: { ...PUTS, hasEtcd: true },
  get: { ...GETS, hasEtcd: true },
  'put-9': { ...PUTS, nodes: 9, hasEtcd: true },
  'get-9': { ...GETS, nodes: 9, hasEtcd: true },
  // Two cores cannot fill etcd's links with values this small.
  'get-small': { ...GETS, valueBytes: 2_048 },
  'put-http': { ...PUTS, via: 'http' },
  'get-http': { ...GETS, via: 'http' },
  'put-zipf': { ...PUTS, keys: 'zipf' },
  'get-zipf': { ...GETS, keys: 'zipf' },
  // These links would need many minutes to fill each range to the default of 64 MiB.
  'new-keys': { ...PUTS, keys: 'new', settings: { rangeSplitBytes: 4 * 2 ** 20, rangeMergeBytes: 2 ** 20 } },
  'slow-link': { ...PUTS, lastLinkFraction: 0.5 },
}

export const FIRST_NODES = 3
export const IN_FLIGHT_PER_NODE = 8

/** Combines a case with the command line. The plan holds everything that shapes a run. */
export function planOf(name, flags) {
  const { hasEtcd = false, lastLinkFraction = 1, settings = {}, ...load } = CASES[name]
  const valueBytes = flags['value-bytes'] || load.valueBytes
  const plan = {
    name,
    ...load,
    valueBytes,
    keyCount: Math.ceil((flags['data-mib'] * 2 ** 20) / valueBytes),
    inFlight: flags['in-flight'] || IN_FLIGHT_PER_NODE * load.nodes,
    settings: { ...settings, ...JSON.parse(flags.settings ?? '{}') },
    linksMbit: Array.from({ length: load.nodes }, (_, i) => flags.mbit * (i === load.nodes - 1 ? lastLinkFraction : 1)),
    mtu: flags.mtu,
    queueMs: flags['queue-ms'],
    isInMemory: flags['in-memory'],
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
