const SMALL_VALUES = { keys: 'uniform', keyCount: 20_000, valueBytes: 100 }
/**
 * `cores` is the quota of each node, and `clients` the number of processes that send the load. Nodes
 * and clients together must fit on two cores.
 */
const PUTS = { ...SMALL_VALUES, operation: 'put', via: 'connect', inFlight: 2_048, clients: 1, cores: 0.15 }
const GETS = { ...PUTS, operation: 'get', clients: 2, cores: 0.11 }
const HTTP = { via: 'http', inFlight: 1_200, clients: 2 }

/**
 * Every case starts with `ranges` on three nodes, and grows to `nodes`. Placement counts as at rest
 * after `restSeconds` without a change.
 */
const ONE_RANGE = { nodes: 6, ranges: 1, restSeconds: 16 }
/** Before a part splits again, its new leader must have been full for half a minute. */
const SEVERAL_SPLITS = { ...ONE_RANGE, restSeconds: 36 }
const MANY_RANGES = { nodes: 6, ranges: 36, restSeconds: 16 }

export const CPU_CASES = {
  put: { ...PUTS, ...ONE_RANGE },
  'put-256': { ...PUTS, ...ONE_RANGE, inFlight: 256 },
  'put-64': { ...PUTS, ...ONE_RANGE, inFlight: 64 },
  'put-9': { ...PUTS, ...SEVERAL_SPLITS, nodes: 9, inFlight: 3_072, cores: 0.1 },
  get: { ...GETS, ...SEVERAL_SPLITS },
  'put-many': { ...PUTS, ...MANY_RANGES },
  'get-many': { ...GETS, ...MANY_RANGES },
  'put-http': { ...PUTS, ...HTTP, ...ONE_RANGE },
  'get-http': { ...GETS, ...HTTP, ...MANY_RANGES },
}
