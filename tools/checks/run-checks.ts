import { spawnSync } from 'node:child_process'
import { readdirSync, readFileSync, rmSync } from 'node:fs'
import { join, relative } from 'node:path'
import { fileURLToPath } from 'node:url'
import { parseArgs, stripVTControlCharacters } from 'node:util'
import type { JsonTestResult, JsonTestResults } from 'vitest/node'
import { ROOT } from '../paths.ts'

/**
 * Runs the checks of `npm test`, `npm run check` or `npm run test:full`. Each command includes the
 * one before it, and ends with the line `N passed, N failed`.
 *
 * turbo orders the tasks, and skips those that have already passed on the same files. `--force`
 * runs them again. Lint, type checks and the build are counted only if they fail. A suite without
 * tests counts as failed. A test is skipped only if it needs root or another system. Tests with the tag
 * `nightly` neither run nor count.
 */
const BASIC = ['build', 'check:basic-unit', 'check:basic-process']
const QUICK = ['lint', 'typecheck', ...BASIC, 'check:unit', 'check:process']
const FULL = [...QUICK, 'check:slow-unit', 'check:slow-process', 'check:browser']

const LEVELS: Record<string, { names: string[]; plan: string; leftOut?: string }> = {
  basic: {
    names: BASIC,
    plan: `Running the basic tests. They take about two minutes on two cores.

  1. The build
  2. Unit tests of Raft, storage, the transport, ranges, placement and the router
  3. Real processes on loopback: a cluster whose nodes are killed, the suite of
     abstract-level, and one seed of the simulator`,
    leftOut: `Left out: lint, types, and most other tests.
Before a commit, run: npm run check
To run everything: npm run test:full`,
  },
  quick: {
    names: QUICK,
    plan: `Running the quick checks. They take about five minutes on two cores.

  1. Lint, package rules, types and build
  2. The tests of npm test, unless they have passed on these files
  3. The other quick unit tests, and whether the mutants match the sources
  4. Real processes: the demo, the etcd API, start-up and the reference`,
    leftOut: `Left out: the slow unit tests, most tests with real processes, and the browser tests.
Run them with: npm run test:full`,
  },
  full: {
    names: FULL,
    plan: `Running all checks. They take about 30 minutes on two cores.

  1. The checks of npm run check, unless they have passed on these files
  2. The slow unit tests, such as properties and the simulator's scenarios
  3. All other tests with real processes
  4. The console in a browser, which needs chromium on the PATH`,
  },
}

interface TurboTask {
  task: string
  execution?: { exitCode: number | null; startTime: number; endTime: number }
  cache: { status: 'HIT' | 'MISS' }
}

interface Outcome {
  name: string
  ms: number
  isCached: boolean
  passed: number
  skipped: number
  failed: number
  files: JsonTestResult[]
}

const { values: flags, positionals } = parseArgs({ options: { force: { type: 'boolean' } }, allowPositionals: true })
if (positionals.length > 1) throw new Error('This command takes no paths. Use "npm run unit -- PATH" instead.')
const { names, plan, leftOut } = LEVELS[positionals[0]!]!
const root = fileURLToPath(ROOT)
const [runs, reports] = [join(root, '.turbo/runs'), join(root, '.reports')]

console.log(`${plan}\n`)
for (const folder of [runs, reports]) rmSync(folder, { recursive: true, force: true })
const tasks = runTasks()
process.exitCode = summarise(names.map(outcomeOf))

/** Returns turbo's summary of each task. The suites form a chain, because each uses all cores. */
function runTasks(): TurboTask[] {
  const options = ['--concurrency=2', '--continue=always', '--summarize', '--ui=stream', '--log-order=stream']
  const output = ['--log-prefix=none', '--output-logs=new-only', ...(flags.force ? ['--force'] : [])]
  spawnSync('npx', ['--no-install', 'turbo', 'run', ...names, ...options, ...output], {
    cwd: root,
    env: { ...process.env, TURBO_TELEMETRY_DISABLED: '1', TESTED_NODE_VERSION: process.version },
    stdio: 'inherit',
    shell: process.platform === 'win32',
  })
  return tryRead(() => JSON.parse(readFileSync(join(runs, readdirSync(runs)[0]!), 'utf8')).tasks) ?? []
}

function outcomeOf(name: string): Outcome {
  const own = tasks.filter(({ task }) => task === name)
  const isOk = own.length > 0 && own.every(({ execution }) => execution?.exitCode === 0)
  const ms = own.reduce((sum, { execution }) => sum + (execution ? execution.endTime - execution.startTime : 0), 0)
  const isCached = isOk && own.every(({ cache }) => cache.status === 'HIT')
  const outcome = { name, ms, isCached, passed: 0, skipped: 0, failed: isOk ? 0 : 1, files: [] }
  if (!name.startsWith('check:')) return outcome

  const report = tryRead<JsonTestResults>(() =>
    JSON.parse(readFileSync(join(reports, `${name.slice('check:'.length)}.json`), 'utf8')),
  )
  if (report === undefined || report.numTotalTests === 0) return { ...outcome, failed: 1 }
  const failed = Math.max(outcome.failed, report.numFailedTests)
  const tests = report.testResults.flatMap(({ assertionResults }) => assertionResults)
  return {
    ...outcome,
    passed: report.numPassedTests,
    skipped: report.numPendingTests - tests.filter(({ tags }) => tags.includes('nightly')).length,
    failed,
    files: report.testResults,
  }
}

function tryRead<T>(read: () => T) {
  try {
    return read()
  } catch {
    return undefined
  }
}

/** Describes each failed test of a file, or why the file did not load. */
function failuresOf({ name, status, message, assertionResults }: JsonTestResult) {
  const describe = (what: string, text = '') =>
    `${what}\n  ${stripVTControlCharacters(text).replace(/\s+/g, ' ').slice(0, 300)}`
  const failed = assertionResults.filter((test) => test.status === 'failed')
  const file = relative(root, name)
  if (failed.length === 0 && status === 'failed') return [describe(file, message)]
  return failed.map((test) => describe(`${file}: ${test.fullName}`, test.failureMessages?.[0]))
}

/** Prints the summary and returns the exit code. CI reads the last line. */
function summarise(outcomes: Outcome[]) {
  const seconds = (ms: number) => `${(ms / 1000).toFixed(0).padStart(4)} s`
  const msOf = ({ startTime, endTime }: JsonTestResult) => endTime - startTime
  const files = outcomes.flatMap(({ files }) => files)
  console.log('The slowest files:')
  for (const file of files.toSorted((a, b) => msOf(b) - msOf(a)).slice(0, 10)) {
    console.log(`${seconds(msOf(file))}  ${relative(root, file.name)}`)
  }
  console.log('')
  for (const { name, ms, isCached, passed, failed } of outcomes) {
    const tests = passed > 0 ? `  ${passed} passed, ${failed} failed` : ''
    console.log(`${failed > 0 ? 'FAILED' : 'ok    '}  ${name.padEnd(19)} ${isCached ? 'cached' : seconds(ms)}${tests}`)
  }
  if (outcomes.some(({ isCached, passed }) => isCached && passed > 0)) {
    console.log('\nCached tests have passed on the same files before. Add "-- --force" to run them again.')
  }
  if (leftOut) console.log(`\n${leftOut}`)
  // Repeat the failures, because CI may show only the end of the log.
  for (const failure of files.flatMap(failuresOf).slice(0, 10)) console.log(`\n${failure}`)
  const total = (key: 'passed' | 'failed' | 'skipped') => outcomes.reduce((sum, outcome) => sum + outcome[key], 0)
  const [passed, failed, skipped] = [total('passed'), total('failed'), total('skipped')]
  console.log(`\n${passed} passed, ${failed} failed${skipped > 0 ? `, ${skipped} skipped` : ''}`)
  return failed === 0 && passed > 0 ? 0 : 1
}
