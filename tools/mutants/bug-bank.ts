import { execFileSync, spawnSync } from 'node:child_process'
import { cpSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { basename, join, relative } from 'node:path'
import { fileURLToPath } from 'node:url'
import { parseArgs } from 'node:util'
import type { JsonTestResults } from 'vitest/node'
import { ROOT } from '../paths.ts'
import type { SeedResult } from '../sim.ts'
import type { Mutant } from './mutant.ts'
import { mutants } from './mutants.ts'

/**
 * `npm run bug-bank` plants each mutant in a copy of the repository and prints the test that catches
 * it. With `--by-seeds`, it tests the simulator instead: random runs must find the bug.
 *
 * Exits with 1 if a mutant survives, or if that test or seed also fails without the mutant. A
 * simulator crash does not count as a catch.
 */
const HELP = `npm run bug-bank -- [NAME …] [options]      (default: all mutants)
  --by-seeds        search with the simulator, for mutants with a profile
  --seeds A..B      the seeds of that search (default: 1..500)`
const root = fileURLToPath(ROOT)
const { values: flags, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    seeds: { type: 'string', default: '1..500' },
    'by-seeds': { type: 'boolean', default: false },
    help: { type: 'boolean', default: false },
  },
})
if (flags.help) {
  console.log(HELP)
  process.exit()
}
const bySeeds = flags['by-seeds']
const eligible = mutants.filter(({ profile }) => !bySeeds || profile !== undefined)
const names = eligible.map(({ name }) => name)
const unknown = positionals.find((name) => !names.includes(name))
if (unknown !== undefined) throw new Error(`Cannot run ${unknown}. Choose from: ${names.join(', ')}`)
const chosen = eligible.filter(({ name }) => positionals.length === 0 || positionals.includes(name))

const copy = mkdtempSync(join(tmpdir(), 'cordillera-bug-bank-'))
process.on('exit', () => rmSync(copy, { recursive: true, force: true }))
copyRepository()
const caught = bySeeds ? catchBySeeds() : catchByTests()
console.log(`${caught} of ${chosen.length} mutants caught`)
process.exitCode = caught === chosen.length ? 0 : 1

function catchByTests() {
  const catches = tryMutants(({ test, title = '' }) =>
    runTests([test], [title]).find(({ status }) => status === 'failed'),
  )
  const [paths, titles] = [catches.map(({ path }) => path), catches.map(({ title }) => title)]
  const results = catches.length === 0 ? [] : runTests(paths, titles)
  const passed = results.filter(({ status }) => status === 'passed').map(({ fullName }) => fullName)
  const failure =
    results.find(({ status }) => status === 'failed') ?? catches.find(({ fullName }) => !passed.includes(fullName))
  if (failure !== undefined) throw new Error(`A test does not pass even without a mutant: ${failure.text}`)
  return catches.length
}

function catchBySeeds() {
  const catches = tryMutants(({ profile }) => {
    build()
    return simulate(String(profile), flags.seeds)
  })
  build()
  for (const { profile, seed } of new Map(catches.map((one) => [`${one.profile} ${one.seed}`, one])).values()) {
    const failure = simulate(profile, `${seed}..${seed}`)
    if (failure !== undefined) throw new Error(`A seed fails even without a mutant: ${failure.text}`)
  }
  return catches.length
}

/** Copies the sources and links the installed dependencies. */
function copyRepository() {
  // Tests need no build. The simulator does, and the built packages save it time.
  const skipped = ['node_modules', '.turbo', ...(bySeeds ? [] : ['dist'])]
  const filter = (path: string) => !skipped.includes(basename(path))
  for (const name of ['packages', 'tools'])
    cpSync(join(root, name), join(copy, name), { recursive: true, preserveTimestamps: true, filter })
  for (const name of ['package.json', 'tsconfig.json']) cpSync(join(root, name), join(copy, name))
  const modules = join(copy, 'node_modules')
  mkdirSync(join(modules, '@cordillera'), { recursive: true })
  for (const name of readdirSync(join(root, 'node_modules'))) {
    // Hidden directories hold caches, which the copy must not fill.
    if (name !== '@cordillera' && !name.startsWith('.'))
      symlinkSync(join(root, 'node_modules', name), join(modules, name))
  }
  for (const name of readdirSync(join(root, 'node_modules/@cordillera'))) {
    symlinkSync(join(copy, 'packages', name), join(modules, '@cordillera', name))
  }
}

function build() {
  execFileSync(join(root, 'node_modules/.bin/tsc'), ['-b', '--noCheck', 'packages/simulation-tests'], {
    cwd: copy,
    stdio: 'inherit',
  })
}

/** Plants one mutant at a time, and returns the failures that they cause. */
function tryMutants<Failure extends { text: string }>(findFailure: (mutant: Mutant) => Failure | undefined) {
  return chosen.flatMap((mutant) => {
    const { name, row, file, find, put } = mutant
    const path = join(copy, file)
    const source = readFileSync(path, 'utf8')
    const parts = source.split(find)
    if (parts.length !== 2) throw new Error(`${file} must contain this text exactly once: ${find}`)
    writeFileSync(path, parts.join(put))
    const failure = findFailure(mutant)
    writeFileSync(path, source)
    console.log(failure === undefined ? `SURVIVED ${name}: ${row}` : `caught   ${name}: ${failure.text}`)
    return failure === undefined ? [] : [failure]
  })
}

/**
 * Runs the tests whose names contain one of the titles, until one fails. A result's text has the
 * failure's message, which shows if the test merely ran out of time. Its `fullName` is no title to
 * search for, because the report and the filter of vitest join the names of suites differently.
 */
function runTests(paths: string[], titles: string[]) {
  const pattern = titles.map((title) => `(?:${RegExp.escape(title)})`).join('|')
  const reportFile = join(copy, 'report.json')
  // If vitest crashes, the previous mutant's report must not be read.
  rmSync(reportFile, { force: true })
  const args = [
    'run',
    '--config',
    'tools/vitest/unit.config.ts',
    '--reporter=json',
    `--outputFile=${reportFile}`,
    '--bail=1',
    '-t',
    pattern,
    ...paths,
  ]
  const env = { ...process.env, CORDILLERA_SHRINK: 'false' }
  spawnSync(join(root, 'node_modules/.bin/vitest'), args, { cwd: copy, env, stdio: 'ignore' })
  const report: JsonTestResults = JSON.parse(readFileSync(reportFile, 'utf8'))
  return report.testResults.flatMap(({ name, assertionResults }) =>
    assertionResults.map(({ title, fullName, status, failureMessages, duration }) => {
      const path = relative(copy, name)
      const message = failureMessages?.[0]?.split('\n')[0]?.slice(0, 100)
      return {
        path,
        title,
        fullName,
        status,
        text: `${path}; ${fullName}; ${message} (${Math.round(duration ?? 0)} ms)`,
      }
    }),
  )
}

/** Returns the first failing seed and its violation. */
function simulate(profile: string, seeds: string) {
  const args = ['tools/sim.ts', '--profile', profile, '--seeds', seeds, '--json', '--until-failure']
  const { stdout, status, signal, stderr } = spawnSync(process.execPath, args, {
    cwd: copy,
    encoding: 'utf8',
    maxBuffer: 1 << 28,
  })
  if (status === 0) return undefined
  const last: SeedResult | undefined = status === 1 ? JSON.parse(stdout.trim().split('\n').at(-1) ?? '') : undefined
  if (last?.verdict !== 'fail')
    throw new Error(`the simulator exited with ${status ?? signal}, without a verdict\n${stderr}`)
  return {
    profile,
    seed: Number(last.seed),
    text: `seed ${last.seed} of ${profile}; ${last.violations[0]!.split('\n')[0]}`,
  }
}
