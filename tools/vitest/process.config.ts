import { availableParallelism } from 'node:os'
import { fileURLToPath } from 'node:url'
import { defineConfig } from 'vitest/config'
import { SlowestFirstSequencer } from './slowest-first.ts'
import { TAGS } from './tags.ts'

/** `npm test` runs these. */
const BASIC = ['test/{abstract-level,api-lifecycle,damaged-block,kills,sim,stored-bytes,stored-data}.test.ts']
/** `npm run check` adds these, and leaves the other files to `npm run test:full`. */
const QUICK = ['test/{demo,etcd,reference,start-up}.test.ts']

/** Process tests start the built command, and import the built packages. */
export default defineConfig({
  root: fileURLToPath(new URL('../..', import.meta.url)),
  test: {
    tags: TAGS,
    // Each file loads the engine again, which Node.js does much faster than vitest.
    server: { deps: { external: [/\/packages\/[^/]+\/dist\//] } },
    setupFiles: ['tools/vitest/setup.ts'],
    // A test waits for about a third of its time. `freePorts` has ports for four workers.
    maxWorkers: Math.min(4, availableParallelism() + 1),
    sequence: { sequencer: SlowestFirstSequencer },
    fsModuleCache: true,
    testTimeout: 180_000,
    hookTimeout: 60_000,
    teardownTimeout: 20_000,
    slowTestThreshold: 30_000,
    projects: [
      { extends: true, test: { name: 'basic', include: BASIC } },
      { extends: true, test: { name: 'quick', include: QUICK } },
      { extends: true, test: { name: 'slow', include: ['test/*.test.ts'], exclude: [...BASIC, ...QUICK] } },
    ],
  },
})
