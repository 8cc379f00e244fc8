const PUTS = { operation: 'put', keys: 'uniform', valueBytes: 16_384, nodes: 6, hasEtcd: true, settings: {} }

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
}

export const FIRST_NODES = 3
export const IN_FLIGHT_PER_NODE = 8

/** Combines a case with the command line. The plan holds everything that shapes a run. */
export function planOf(name, flags) {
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
