// @ts-check
import { execFileSync, spawnSync } from 'node:child_process'
import { cpSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, relative } from 'node:path'
import { fileURLToPath } from 'node:url'
import { parseArgs } from 'node:util'
import { mutants } from './mutants.mjs'

/**
 * `npm run bug-bank` plants each mutant in a copy of the repository and prints the test or
 * simulator seed that catches it.
 *
 * Exits with 1 if a mutant survives, or if that test or seed also fails without the mutant. A
 * simulator crash does not count as a catch.
 */
const HELP = `npm run bug-bank -- [NAME …] [options]      (default: all mutants)
  --by-seeds        run only the mutants that the simulator must catch
  --seeds N         maximum seeds per mutant (default: 500)`
const root = fileURLToPath(new URL('../..', import.meta.url))
const { values: flags, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    seeds: { type: 'string', default: '500' },
    'by-seeds': { type: 'boolean', default: false },
    help: { type: 'boolean', default: false },
  },
})
if (flags.help) {
  console.log(HELP)
  process.exit()
}
const chosen = mutants.filter(
  ({ name, profile }) =>
    (positionals.length === 0 || positionals.includes(name)) && (!flags['by-seeds'] || profile !== undefined),
)
if (chosen.length === 0) throw new Error(`No such mutant. Choose from: ${mutants.map(({ name }) => name).join(', ')}`)

const copy = mkdtempSync(join(tmpdir(), 'cordillera-bug-bank-'))
process.on('exit', () => rmSync(copy, { recursive: true, force: true }))
let survivors = 0
/** The seeds that caught a mutant. @type {Map<string, { profile: string, seed: number }>} */
const catching = new Map()
let bySeeds = 0
copyRepository()
const tests = new Set(chosen.flatMap((mutant) => mutant.test ?? []))
const failure = tests.size === 0 ? undefined : runTests(...tests)
if (failure !== undefined) throw new Error(`tests fail even without a mutant: ${failure}`)
for (const mutant of chosen) {
  const caught = tryMutant(mutant)
  if (caught === undefined) survivors++
  else if (mutant.profile !== undefined) bySeeds++
  console.log(`${caught === undefined ? 'SURVIVED' : 'caught  '} ${mutant.name}: ${caught ?? mutant.row}`)
}
build()
for (const { profile, seed } of catching.values()) {
  const violation = simulate(profile, seed, seed)?.violation
  if (violation !== undefined) throw new Error(`seed ${seed} of ${profile} fails even without a mutant: ${violation}`)
}
console.log(`${chosen.length - survivors} of ${chosen.length} mutants caught, ${bySeeds} of them by seeds`)
process.exitCode = survivors === 0 ? 0 : 1

/** Copies the sources and links the installed dependencies. */
function copyRepository() {
  const isSource = (/** @type {string} */ path) => !/(?:\/node_modules|\/\.turbo)$/.test(path)
  for (const name of ['packages', 'tools'])
    cpSync(join(root, name), join(copy, name), { recursive: true, filter: isSource })
  for (const name of ['package.json', 'tsconfig.json']) cpSync(join(root, name), join(copy, name))
  const modules = join(copy, 'node_modules')
  mkdirSync(join(modules, '@cordillera'), { recursive: true })
  for (const name of readdirSync(join(root, 'node_modules'))) {
    if (name !== '@cordillera') symlinkSync(join(root, 'node_modules', name), join(modules, name))
  }
  for (const name of readdirSync(join(root, 'node_modules/@cordillera'))) {
    symlinkSync(join(copy, 'packages', name), join(modules, '@cordillera', name))
  }
}

function build() {
  execFileSync(join(root, 'node_modules/.bin/tsc'), ['-b', '--noCheck', 'packages/simulator'], {
    cwd: copy,
    stdio: 'inherit',
  })
}

/**
 * @param {import('./mutants.mjs').Mutant} mutant
 * @returns {string | undefined} the failure, or undefined if the mutant survived
 */
function tryMutant({ file, find, put, profile = 'swarm', seed, test }) {
  const path = join(copy, file)
  const source = readFileSync(path, 'utf8')
  if (source.split(find).length !== 2) throw new Error(`${file} must contain this text exactly once: ${find}`)
  writeFileSync(
    path,
    source.replace(find, () => put),
  )
  try {
    if (test !== undefined) return runTests(test)
    build()
    const caught = (seed && simulate(profile, seed, seed)) || simulate(profile, 1, Number(flags.seeds))
    if (caught === undefined) return undefined
    catching.set(`${profile} ${caught.seed}`, { profile, seed: caught.seed })
    return `within ${caught.seed} seeds of ${profile}; ${caught.violation}`
  } finally {
    writeFileSync(path, source)
  }
}

/**
 * Returns the first failure with its message, which shows if the test merely ran out of time.
 *
 * @param {string[]} paths
 */
function runTests(...paths) {
  const args = ['run', '--config', 'tools/vitest/unit.config.mjs', '--reporter=json', '--bail=1', ...paths]
  const env = { ...process.env, CORDILLERA_SHRINK: 'false' }
  const { stdout } = spawnSync(join(root, 'node_modules/.bin/vitest'), args, {
    cwd: copy,
    env,
    encoding: 'utf8',
    maxBuffer: 1 << 28,
  })
  const report = JSON.parse(stdout.slice(stdout.indexOf('{')))
  for (const { name, assertionResults } of report.testResults) {
    const failed = assertionResults.find((/** @type {any} */ { status }) => status === 'failed')
    if (failed === undefined) continue
    const message = failed.failureMessages[0]?.split('\n')[0].slice(0, 100)
    return `${relative(copy, name)}; ${failed.fullName}; ${message} (${Math.round(failed.duration)} ms)`
  }
  return undefined
}

/**
 * Returns the first failing seed and its violation.
 *
 * @param {string} profile @param {number} from @param {number} to
 */
function simulate(profile, from, to) {
  const args = ['tools/sim.mjs', '--profile', profile, '--seeds', `${from}..${to}`, '--json', '--until-failure']
  const { stdout, status, signal, stderr } = spawnSync(process.execPath, args, {
    cwd: copy,
    encoding: 'utf8',
    maxBuffer: 1 << 28,
  })
  if (status === 0) return undefined
  const last = status === 1 ? JSON.parse(stdout.trim().split('\n').at(-1) ?? '') : undefined
  if (last?.verdict !== 'fail')
    throw new Error(`the simulator exited with ${status ?? signal}, without a verdict\n${stderr}`)
  return { seed: Number(last.seed), violation: String(last.violations[0].split('\n')[0]) }
}
