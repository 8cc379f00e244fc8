import { existsSync, mkdtempSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath, pathToFileURL } from 'node:url'
import { ROOT } from '../tools/paths.ts'
import { PROGRAMS, type ProgramName } from './programs/list.ts'
import type { ProgramJobs, Run } from './programs/program-process.ts'
import { type Build, otherBuilds, THIS_BUILD } from './support/checkouts.ts'
import { waitUntilIdle } from './support/compare.ts'
import { namesOf, readFlags } from './support/flags.ts'
import { JobProcess } from './support/job-process.ts'
import { makeRunDirectory } from './support/run-directory.ts'
import { formatRows, mean, median, sum } from './support/summary.ts'

/**
 * Runs programs from npm on `classic-level`, on this build and on other checkouts. Each run has a
 * fresh process. A result that differs from `classic-level`'s ends the benchmark.
 */
const flags = readFlags('programs [BUILT_CHECKOUT…]', {
  only: { help: 'the programs', listOf: namesOf(PROGRAMS), default: namesOf(PROGRAMS).join() },
  syncs: { help: 'whether both stores sync their writes', listOf: ['off', 'on'], default: 'off,on' },
  rounds: { help: 'runs of each program on each store', default: 2, quick: 1 },
  size: { help: 'factor for the data and the calls', default: 1, quick: 0.02 },
  steps: { help: 'also print each step of the loads', default: false },
  packages: { help: 'folder in which the programs are installed', default: fileURLToPath(ROOT) },
})
if (flags.rounds < 1 || flags.size === 0) throw new Error('--rounds must be at least 1, and --size above 0')

const COLUMNS = [
  ['', 'name'],
  ['classic-level, CPU ms', 'controlCpuMs', 0],
  ['CPU ms', 'cpuMs', 0],
  ['CPU', 'cpu', 2],
  ['wall', 'wall', 2],
  ['more memory, MB', 'moreMemoryMb', 0],
  ['more disk, MB', 'moreDiskMb', 0],
] as const

type Rounds = Run[]

const missing = flags.only
  .flatMap((program) => PROGRAMS[program].packages)
  .filter((name) => !existsSync(join(flags.packages, 'node_modules', name)))
if (missing.length > 0) {
  console.error(`Install the programs first, in ${flags.packages}:\nnpm install --no-save ${missing.join(' ')}`)
  process.exit(1)
}

const builds = [...otherBuilds(flags.positionals), THIS_BUILD]
const runDirectory = makeRunDirectory(flags.data)
for (const syncs of flags.syncs) {
  const measured = new Map<ProgramName, Rounds[]>()
  for (const program of flags.only) measured.set(program, await measure(program, syncs === 'on'))
  console.log(`\nSyncs ${syncs}; medians of ${flags.rounds} rounds; ratios to classic-level\n`)
  console.log(
    `${formatRows(
      builds.flatMap((build, i) => rowsOf(build, i + 1, measured)),
      COLUMNS,
    )}\n`,
  )
}

/** Returns the rounds of `classic-level`, and then those of each build. */
async function measure(program: ProgramName, sync: boolean): Promise<Rounds[]> {
  const stores = [undefined, ...builds].map((build) => ({ build, rounds: [] as Rounds }))
  for (let round = 0; round < flags.rounds; round++) {
    for (const { build, rounds } of round % 2 === 0 ? stores : stores.toReversed()) {
      const run = await runOnce(program, build, sync)
      rounds.push(run)
      const wrong = run.steps.find(({ digest }, i) => digest !== stores[0]!.rounds[0]!.steps[i]!.digest)
      if (wrong)
        throw new Error(`${program} has another result in "${wrong.name}" on ${build?.name ?? 'a second run'}.`)
    }
    console.log(`round ${round + 1}  ${program}`)
  }
  return stores.map(({ rounds }) => rounds)
}

async function runOnce(program: ProgramName, build: Build | undefined, sync: boolean): Promise<Run> {
  const directory = mkdtempSync(join(runDirectory, 'store-'))
  const packagesUrl = pathToFileURL(join(flags.packages, 'package.json')).href
  const child = JobProcess.fork<ProgramJobs>(
    new URL('programs/program-process.ts', import.meta.url),
    build?.runtimeFlags,
  )
  try {
    // V8 still optimizes Node.js's type stripper in the background, which must not count.
    await waitUntilIdle([child])
    return await child.do({ kind: 'run', program, build, sync, size: flags.size, directory, packagesUrl })
  } finally {
    await child.finish()
    rmSync(directory, { recursive: true })
  }
}

function rowsOf({ name }: Build, store: number, measured: Map<ProgramName, Rounds[]>) {
  const programs = [...measured].map(([program, stores]) => {
    const [control, ours] = [stores[0]!, stores[store]!]
    const steps = ours[0]!.steps.map((step) => ({ name: `  ${step.name}`, ...compareRounds(ours, control, step.name) }))
    const moreMb = (size: 'peakBytes' | 'diskBytes') =>
      (median(ours.map((run) => run[size])) - median(control.map((run) => run[size]))) / 1e6
    const sizes = { moreMemoryMb: moreMb('peakBytes'), moreDiskMb: moreMb('diskBytes') }
    return { name: `${program} ${name}`, ...compareRounds(ours, control), ...sizes, steps }
  })
  const summary = (title: string, of: (ratios: number[]) => number) => ({
    name: `${title} ${name}`,
    cpu: of(programs.map(({ cpu }) => cpu)),
    wall: of(programs.map(({ wall }) => wall)),
  })
  const rows: Partial<Record<(typeof COLUMNS)[number][1], string | number>>[] = [
    ...programs.flatMap((program) => [program, ...(flags.steps ? program.steps : [])]),
    summary('geometric mean', (ratios) => Math.exp(mean(ratios.map(Math.log)))),
    summary('worst', (ratios) => Math.max(...ratios)),
  ]
  return rows
}

/** Compares one step, or else the whole run. */
function compareRounds(ours: Rounds, control: Rounds, step?: string) {
  const timeOf = (rounds: Rounds, clock: 'cpuMs' | 'wallMs') =>
    median(
      rounds.map(({ steps }) => sum(steps.filter(({ name }) => name === (step ?? name)).map((each) => each[clock]))),
    )
  const [controlCpuMs, cpuMs] = [timeOf(control, 'cpuMs'), timeOf(ours, 'cpuMs')]
  return { controlCpuMs, cpuMs, cpu: cpuMs / controlCpuMs, wall: timeOf(ours, 'wallMs') / timeOf(control, 'wallMs') }
}
