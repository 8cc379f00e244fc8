import { startVitest } from 'vitest/node'

/**
 * Runs one suite of `run-checks.ts`, and writes the report from which that script counts. Paths
 * after the suite's name select some of its files.
 */
const SUITES: Record<string, { config: string; project: string[] }> = {
  'basic-unit': { config: 'unit', project: ['basic'] },
  'basic-process': { config: 'process', project: ['basic'] },
  unit: { config: 'unit', project: ['quick', 'isolated'] },
  process: { config: 'process', project: ['quick'] },
  'slow-unit': { config: 'unit', project: ['slow'] },
  'slow-process': { config: 'process', project: ['slow'] },
  browser: { config: 'browser', project: [] },
}

const [name, ...paths] = process.argv.slice(2)
const { config, project } = SUITES[name!]!
const vitest = await startVitest('test', paths, {
  config: `tools/vitest/${config}.config.ts`,
  project,
  tagsFilter: ['!nightly'],
  run: true,
  reporters: ['default', 'json'],
  outputFile: `.reports/${name}.json`,
  silent: 'passed-only',
})
await vitest.exit()
