import { fileURLToPath } from 'node:url'
import { defineConfig } from 'vitest/config'
import { sourceAliases } from './source-aliases.mjs'

/** These tests mock modules or the process's timers, so each file needs a process of its own. */
const ISOLATED = ['packages/{cordillera,runtime,server}/src/**/*.test.ts', '{tools,bench}/**/*.test.mjs']

/** Unit tests run against the sources, so they need no build. */
export default defineConfig({
  root: fileURLToPath(new URL('../..', import.meta.url)),
  resolve: { alias: sourceAliases() },
  test: {
    setupFiles: ['tools/vitest/property-seed.mjs'],
    // The default leaves one core idle, which doubles the time on two cores.
    maxWorkers: '100%',
    experimental: { fsModuleCache: true },
    testTimeout: 120_000,
    projects: [
      // Loading the engine for every file would take longer than its tests.
      {
        extends: true,
        test: { name: 'engine', include: ['packages/*/src/**/*.test.ts'], exclude: ISOLATED, isolate: false },
      },
      { extends: true, test: { name: 'isolated', include: ISOLATED } },
    ],
  },
})
