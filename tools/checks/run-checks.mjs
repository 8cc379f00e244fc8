import { spawnSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, relative } from 'node:path'
import { fileURLToPath } from 'node:url'
import { stripVTControlCharacters } from 'node:util'

/**
 * `npm test` runs every check and ends with the line `N passed, N failed`.
 *
 * Lint, type checks and the build are counted only if they fail. A skipped test counts as failed,
 * and so does a runner that finds no tests.
 */
const root = fileURLToPath(new URL('../..', import.meta.url))
const reports = mkdtempSync(join(tmpdir(), 'cordillera-checks-'))
const outcomes = []
console.log(`Running all checks. This takes about 20 minutes on two cores.

  1. Lint, package rules, types and build
  2. Unit tests, about 5 minutes
  3. Process tests, about 15 minutes: they start and kill real nodes on loopback

A summary follows at the end. To run only a part:

  npm run unit -- packages/router
  npm run build && npm run process -- test/kills.test.ts`)

try {
  runCommand('lint', 'npx', ['--no-install', 'biome', 'check', '--error-on-warnings', '.'])
  runCommand('packages', process.execPath, ['tools/checks/check-packages.mjs'])
  runCommand('types', 'npx', ['--no-install', 'tsc', '--project', 'tools/tsconfig.checks.json'])
  const built = runCommand('build', process.execPath, ['tools/build/build.mjs'])
  runTests('unit tests', 'tools/vitest/unit.config.mjs')
  if (built) runTests('process tests', 'tools/vitest/process.config.mjs')
  else outcomes.push({ name: 'process tests (nothing was built)', passed: 0, failed: 1, seconds: 0 })
} finally {
  rmSync(reports, { recursive: true, force: true })
}
process.exitCode = summarise()

function runCommand(name, command, args) {
  const { status, seconds } = run(name, command, args)
  outcomes.push({ name, passed: 0, failed: status === 0 ? 0 : 1, seconds })
  return status === 0
}

function runTests(name, config) {
  const report = join(reports, `${outcomes.length}.json`)
  const reporters = ['--reporter=dot', '--reporter=json', `--outputFile.json=${report}`]
  const { status, seconds } = run(name, 'npx', ['--no-install', 'vitest', 'run', '--config', config, ...reporters])
  outcomes.push({ name, ...countTests(report, status), seconds })
}

/** A runner that crashes without reporting a failed test counts as one failure. */
function countTests(report, status) {
  try {
    const results = JSON.parse(readFileSync(report, 'utf8'))
    const { numPassedTests, numFailedTests, numPendingTests, numTodoTests } = results
    const failed = numFailedTests + numPendingTests + numTodoTests
    const nothingRan = numPassedTests + numFailedTests === 0
    return {
      passed: numPassedTests,
      failed: Math.max(failed, status === 0 && !nothingRan ? 0 : 1),
      failures: failuresOf(results),
    }
  } catch {
    return { passed: 0, failed: 1, failures: [] }
  }
}

/** Describes each failed test and each file that did not load. */
function failuresOf({ testResults }) {
  return testResults.flatMap(({ name, status, message, assertionResults }) => {
    const failed = assertionResults.filter((test) => test.status === 'failed')
    const file = relative(root, name)
    if (failed.length === 0 && status === 'failed') return [failure(file, message)]
    return failed.map((test) => failure(`${file}: ${test.fullName}`, test.failureMessages[0]))
  })
}

function failure(name, message) {
  return `${name}\n  ${stripVTControlCharacters(message ?? '')
    .replace(/\s+/g, ' ')
    .slice(0, 300)}`
}

function run(name, command, args) {
  console.log(`\n== ${name}`)
  const startMs = performance.now()
  const { status, error } = spawnSync(command, args, {
    cwd: root,
    stdio: 'inherit',
    shell: process.platform === 'win32',
  })
  if (error !== undefined) console.error(`${command}: ${error.message}`)
  return { status, seconds: (performance.now() - startMs) / 1000 }
}

/** Prints the summary and returns the exit code. CI reads the last line. */
function summarise() {
  console.log('')
  for (const { name, passed, failed, seconds } of outcomes) {
    const verdict = failed > 0 ? 'FAILED' : 'ok'
    const tests = passed + failed > 1 || passed > 0 ? `  ${passed} passed, ${failed} failed` : ''
    console.log(`${verdict.padEnd(7)} ${name.padEnd(18)} ${seconds.toFixed(1).padStart(6)} s${tests}`)
  }
  // Repeat the failures, because CI may show only the end of the log.
  for (const failure of outcomes.flatMap(({ failures = [] }) => failures).slice(0, 10)) console.log(`\n${failure}`)
  const passed = outcomes.reduce((sum, outcome) => sum + outcome.passed, 0)
  const failed = outcomes.reduce((sum, outcome) => sum + outcome.failed, 0)
  console.log(`\n${passed} passed, ${failed} failed`)
  return failed === 0 && passed > 0 ? 0 : 1
}
