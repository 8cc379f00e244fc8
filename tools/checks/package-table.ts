/** The packages that each package builds on. It may also import whatever these may import. */
const buildsOn: Record<string, string[]> = {
  base: [],
  'raft-core': ['base'],
  ranges: ['base'],
  api: ['ranges'],
  storage: ['raft-core', 'ranges'],
  rpc: ['raft-core', 'ranges'],
  timestamps: ['rpc'],
  router: ['timestamps'],
  replicas: ['storage', 'timestamps'],
  'range-operations': ['api', 'router', 'replicas'],
  placement: ['range-operations'],
  watch: ['range-operations'],
  node: ['placement', 'watch'],
  coordination: ['router'],
  etcd: ['router'],
  server: ['api', 'coordination'],
  'etcd-server': ['etcd', 'server'],
  database: ['coordination'],
  backup: ['database', 'etcd'],
  console: ['api'],
  runtime: ['node', 'server', 'etcd-server', 'console'],
  simulator: ['node'],
  'simulation-tests': ['simulator', 'backup', 'etcd'],
  'consensus-lab': ['simulator'],
  cordillera: ['backup', 'runtime', 'simulator'],
}

const below = (name: string): string[] => buildsOn[name]!.flatMap((other) => [other, ...below(other)])

/** For each package, all packages that its sources and tests may import. */
export const mayImport = Object.fromEntries(Object.keys(buildsOn).map((name) => [name, [...new Set(below(name))]]))

/**
 * The layers inside a package, from the highest to the lowest. Each names folders and files of
 * `src/`, which may import only from lower layers. Files that are not listed are above all layers.
 * A test may also import from higher layers, but not from its neighbours in a layer.
 */
export const layers: Record<string, string[][]> = {
  database: [
    ['updates/'],
    ['iterators/', 'transactions/', 'watches/'],
    ['level/'],
    ['calls/'],
    ['options/'],
    ['locks/'],
    ['store/', 'encodings/'],
    ['waiting.ts', 'tracing.ts'],
    ['level-error.ts'],
  ],
  server: [
    ['admin/', 'locks/', 'watch/'],
    ['keys/'],
    ['routing/', 'connections/'],
    ['server-deps.ts'],
    ['services/', 'load/'],
    ['request-gate.ts'],
    ['access/'],
    ['console-file-server.ts'],
    ['messages/'],
    ['limits.ts', 'served-node.ts'],
  ],
  placement: [
    ['rebalance/', 'upgrades/'],
    ['placement-client.ts'],
    ['driver/', 'safe-stop-check.ts'],
    ['operators/', 'access/', 'placement-context.ts'],
    ['heartbeats/', 'tables/'],
    ['rules/'],
  ],
  ranges: [
    ['apply/', 'access/'],
    ['changes/'],
    ['commands/'],
    ['data/'],
    ['descriptors/'],
    ['codec.ts'],
    ['limits.ts'],
  ],
  runtime: [
    ['startup/'],
    ['machine/', 'tls/', 'loopback/'],
    ['config/', 'directory/'],
    ['leveldb/'],
    ['platform/'],
    ['errors.ts', 'version.ts'],
  ],
  'simulation-tests': [['workloads/'], ['simulated-cluster.ts', 'etcd-gateways.ts'], ['checkers/']],
  storage: [['log/', 'state/'], ['disk/']],
  watch: [
    ['feeds/', 'cursors/', 'clients/'],
    ['polling/'],
    ['serving/'],
    ['recording/', 'notifications/'],
    ['messages/'],
    ['watch-context.ts', 'replica-span-index.ts', 'try-timestamp.ts'],
  ],
}

/** The packages that a folder may not import, although the rest of its package may. */
export const walls: Record<string, Record<string, string[]>> = {
  storage: { 'src/log/': ['@cordillera/ranges'], 'src/state/': ['@cordillera/raft-core'] },
}

/**
 * The engine holds the format of the etcd API's data in these files. Elsewhere, only a package that
 * may import `etcd` uses their names with "etcd".
 */
export const ADD_ON_FORMAT = ['packages/ranges/src/data/add-on-keyspaces.ts', 'packages/ranges/src/index.ts']

/** The only packages that touch real clocks and randomness. */
export const IMPURE = ['console', 'runtime', 'cordillera']

/** The only package on npm. It bundles the others, so it lists them as `devDependencies`. */
export const PUBLISHED = 'cordillera'

export const packageName = (directory: string) =>
  directory === 'cordillera' ? 'cordillera' : `@cordillera/${directory}`

/** Returns the directory of a workspace package, or undefined for an external package. */
export function tryPackageDirectory(name: string) {
  if (name === 'cordillera') return 'cordillera'
  return name.startsWith('@cordillera/') ? name.slice('@cordillera/'.length) : undefined
}

/** Words that are too vague for the name of a file or folder. */
export const bannedNames = ['util', 'utils', 'helper', 'helpers', 'common', 'manager', 'shared']

/** Types that no source imports, but that the compiler writes into other packages' declarations. */
export const inferredExports = ['MergeState']
