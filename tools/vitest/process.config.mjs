import { fileURLToPath } from 'node:url'
import { defineConfig } from 'vitest/config'
import { sourceAliases } from './source-aliases.mjs'

/**
 * Process tests start the built command, but their own imports resolve to the sources. Files run
 * one at a time because they measure latency and CPU time.
 */
export default defineConfig({
  root: fileURLToPath(new URL('../..', import.meta.url)),
  resolve: { alias: sourceAliases() },
  test: {
    include: ['test/*.test.ts'],
    setupFiles: ['tools/vitest/property-seed.mjs'],
    fileParallelism: false,
    testTimeout: 60_000,
    hookTimeout: 60_000,
    teardownTimeout: 20_000,
  },
})
