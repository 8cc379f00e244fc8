import { fileURLToPath } from 'node:url'
import { defineConfig } from 'vitest/config'
import { sourceAliases } from './source-aliases.mjs'

/** Unit tests run against the sources, so they need no build. */
export default defineConfig({
  root: fileURLToPath(new URL('..', import.meta.url)),
  resolve: { alias: sourceAliases() },
  test: {
    include: ['packages/*/src/**/*.test.ts', '{tools,bench}/**/*.test.mjs'],
    setupFiles: ['tools/property-seed.mjs'],
    // The default leaves one core idle, which doubles the time on two cores.
    maxWorkers: '100%',
    testTimeout: 120_000,
  },
})
