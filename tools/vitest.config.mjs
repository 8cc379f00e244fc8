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
    testTimeout: 120_000,
  },
})
