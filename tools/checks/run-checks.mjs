import { spawnSync } from 'node:child_process'
import { readdirSync, readFileSync, rmSync } from 'node:fs'
import { join, relative } from 'node:path'
import { fileURLToPath } from 'node:url'
import { parseArgs, stripVTControlCharacters } from 'node:util'

/**
 * `npm test` and `npm run test:full` run their checks, and end with the line `N passed, N failed`.
 *
 * turbo orders the tasks, and skips those that have already passed on the same files. `--force`
 * runs them again. Lint, type checks and the build are counted only if they fail. A suite without
 * tests counts as failed. A test is skipped only if it needs root or another system. Tests with the tag
 * `nightly` neither run nor count.
 */
const QUICK = ['lint', 'typecheck', 'build', 'check:unit', 'check:process']
const FULL = [...QUICK, 'check:slow-unit', 'check:slow-process', 'check:browser']

const QUICK_PLAN = `Running the quick checks. They take about two minutes on two cores.

  1. Lint, package rules, types and build
  2. Unit tests
  3. Real processes on loopback: a cluster whose nodes are killed, the suite of
     abstract-level, the demo, and one seed of the simulator`
const FULL_PLAN = `Running all checks. They take about 18 minutes on two cores.

  1. The checks of npm test, unless they have passed on these files
  2. The slow unit tests, such as properties and the simulator's scenarios
  3. All other tests with real processes
  4. The console in a browser, which needs chromium on the PATH`
const LEFT_OUT = `Left out: the slow unit tests, most tests with real processes, and the browser tests.
Run them with: npm run test:full`

const { values: flags } = parseArgs({ options: { full: { type: 'boolean' }, force: { type: 'boolean' } } })
const root = fileURLToPath(new URL('../..', import.meta.url))
const [runs, reports] = [join(root, '.turbo/runs'), join(root, '.reports')]
const names = flags.full ? FULL : QUICK

console.log(`${flags.full ? FULL_PLAN : QUICK_PLAN}\n`)
for (const folder of [runs, reports]) rmSync(folder, { recursive: true, force: true })
const tasks = runTasks()
process.exitCode = summarise(names.map(outcomeOf))

/** Returns turbo's summary of each task. The suites form a chain, because each uses all cores. */
function runTasks() {
  const options = ['--concurrency=2', '--continue=always', '--summarize', '--ui=stream', '--log-order=stream']
  const output = ['--log-prefix=none', '--output-logs=new-only', ...(flags.force ? ['--force'] : [])]
  spawnSync('npx', ['--no-install', 'turbo', 'run', ...names, ...options, ...output], {
    cwd: root,
    env: { ...process.env, TURBO_TELEMETRY_DISABLED: '1', TESTED_NODE_VERSION: process.version },
    stdio: 'inherit',
    shell: process.platform === 'win32',
  })
  return tryRead(() => JSON.parse(readFileSync(join(runs, readdirSync(runs)[0]), 'utf8')).tasks) ?? []
}

function outcomeOf(name) {
  const own = tasks.filter(({ task }) => task === name)
  const isOk = own.length > 0 && own.every(({ execution }) => execution?.exitCode === 0)
  const ms = own.reduce((sum, { execution }) => sum + (execution ? execution.endTime - execution.startTime : 0), 0)
  const isCached = isOk && own.every(({ cache }) => cache.status === 'HIT')
  const outcome = { name, ms, isCached, passed: 0, skipped: 0, failed: isOk ? 0 : 1, files: [] }
  if (!name.startsWith('check:')) return outcome

  const report = tryRead(() => JSON.parse(readFileSync(join(reports, `${name.slice('check:'.length)}.json`), 'utf8')))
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

function tryRead(read) {
  try {
    return read()
  } catch {
    return undefined
  }
}

/** Describes each failed test of a file, or why the file did not load. */
function failuresOf({ name, status, message, assertionResults }) {
  const describe = (what, text = '') =>
    `${what}\n  ${stripVTControlCharacters(text).replace(/\s+/g, ' ').slice(0, 300)}`
  const failed = assertionResults.filter((test) => test.status === 'failed')
  const file = relative(root, name)
  if (failed.length === 0 && status === 'failed') return [describe(file, message)]
  return failed.map((test) => describe(`${file}: ${test.fullName}`, test.failureMessages[0]))
}

/** Prints the summary and returns the exit code. CI reads the last line. */
function summarise(outcomes) {
  const seconds = (ms) => `${(ms / 1000).toFixed(0).padStart(4)} s`
  const msOf = ({ startTime, endTime }) => endTime - startTime
  const files = outcomes.flatMap(({ files }) => files)
  console.log('The slowest files:')
  for (const file of files.toSorted((a, b) => msOf(b) - msOf(a)).slice(0, 10)) {
    console.log(`${seconds(msOf(file))}  ${relative(root, file.name)}`)
  }
  console.log('')
  for (const { name, ms, isCached, passed, failed } of outcomes) {
    const tests = passed > 0 ? `  ${passed} passed, ${failed} failed` : ''
    console.log(`${failed > 0 ? 'FAILED' : 'ok    '}  ${name.padEnd(18)} ${isCached ? 'cached' : seconds(ms)}${tests}`)
  }
  if (outcomes.some(({ isCached, passed }) => isCached && passed > 0)) {
    console.log('\nCached tests have passed on the same files before. Add "-- --force" to run them again.')
  }
  if (!flags.full) console.log(`\n${LEFT_OUT}`)
  // Repeat the failures, because CI may show only the end of the log.
  for (const failure of files.flatMap(failuresOf).slice(0, 10)) console.log(`\n${failure}`)
  const total = (key) => outcomes.reduce((sum, outcome) => sum + outcome[key], 0)
  const [passed, failed, skipped] = ['passed', 'failed', 'skipped'].map(total)
  console.log(`\n${passed} passed, ${failed} failed${skipped > 0 ? `, ${skipped} skipped` : ''}`)
  return failed === 0 && passed > 0 ? 0 : 1
}
