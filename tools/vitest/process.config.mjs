import { availableParallelism } from 'node:os'
import { fileURLToPath } from 'node:url'
import { defineConfig } from 'vitest/config'
import { SlowestFirst } from './slowest-first.mjs'
import { sourceAliases } from './source-aliases.mjs'

/** `npm test` runs these, and leaves the other files to `npm run test:full`. */
const QUICK = ['test/{abstract-level,demo,etcd,reference,start-up}.test.ts']
/** These run in both projects, and do less in the quick one. */
const BOTH = ['test/{kills,sim}.test.ts']

/** Process tests start the built command, but their own imports resolve to the sources. */
export default defineConfig({
  root: fileURLToPath(new URL('../..', import.meta.url)),
  resolve: { alias: sourceAliases() },
  test: {
    setupFiles: ['tools/vitest/setup.mjs'],
    // A test keeps about one core busy. `freePorts` has ports for four workers.
    maxWorkers: Math.min(4, availableParallelism()),
    sequence: { sequencer: SlowestFirst },
    experimental: { fsModuleCache: true },
    testTimeout: 180_000,
    hookTimeout: 60_000,
    teardownTimeout: 20_000,
    slowTestThreshold: 30_000,
    projects: [
      { extends: true, test: { name: 'quick', include: [...QUICK, ...BOTH] } },
      { extends: true, test: { name: 'slow', include: ['test/*.test.ts'], exclude: QUICK } },
    ],
  },
})
