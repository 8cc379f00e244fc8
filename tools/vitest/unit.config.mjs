import { fileURLToPath } from 'node:url'
import { defineConfig } from 'vitest/config'
import { SlowestFirst } from './slowest-first.mjs'
import { sourceAliases } from './source-aliases.mjs'

const ALL = ['packages/*/src/**/*.test.{ts,tsx}', '{tools,bench}/**/*.test.mjs']
/** `npm test` leaves these to `npm run test:full`. */
const SLOW = [
  'packages/{cluster,router,server}/src/**/*.property.test.ts',
  'packages/storage/src/state/{history,state-store.property}.test.ts',
  'packages/server/src/{hostile-clients,http-server}.test.ts',
  'packages/node/src/joining/founding.test.ts',
  'packages/simulator/src/{run-seed.test.ts,scenarios/**/*.test.ts}',
  'packages/cordillera/src/library/damaged-directory.test.ts',
  'packages/cordillera/src/adapters/adapters.test.ts',
  'packages/cordillera/src/simulate/simulate.test.ts',
]
/** These mock modules or change the state of the process, so each file needs a process of its own. */
const ISOLATED = ['packages/*/src/**/{backend,foreign-database,glibc-allocator,held-files,heap-growth,pauses}.test.ts']

/** Unit tests run against the sources, so they need no build. */
export default defineConfig({
  root: fileURLToPath(new URL('../..', import.meta.url)),
  resolve: { alias: sourceAliases() },
  test: {
    setupFiles: ['tools/vitest/setup.mjs'],
    // The default leaves one core idle, which doubles the time on two cores.
    maxWorkers: '100%',
    sequence: { sequencer: SlowestFirst },
    experimental: { fsModuleCache: true },
    testTimeout: 120_000,
    hookTimeout: 60_000,
    slowTestThreshold: 5_000,
    // A busy machine must not fail a test that waits for a condition.
    expect: { poll: { timeout: 30_000 } },
    // Loading the engine for every file would take longer than its tests.
    projects: [
      { extends: true, test: { name: 'quick', include: ALL, exclude: [...SLOW, ...ISOLATED], isolate: false } },
      { extends: true, test: { name: 'isolated', include: ISOLATED } },
      { extends: true, test: { name: 'slow', include: SLOW, isolate: false } },
    ],
  },
})
