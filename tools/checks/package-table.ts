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

/** Walls inside a package: the packages and sibling folders that a folder may not import. */
export const walls: Record<string, Record<string, string[]>> = {
  storage: {
    'src/log/': ['@cordillera/ranges', 'src/state/'],
    'src/state/': ['@cordillera/raft-core', 'src/log/'],
  },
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
