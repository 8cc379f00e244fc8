import { hash } from 'node:crypto'
import { registerHooks } from 'node:module'
import { SeededRandom } from '@cordillera/base'
import type { Build } from '../support/checkouts.ts'
import { serveJobs } from '../support/job-process.ts'
import { diskBytes, peakResidentBytes } from '../support/usage.ts'
import { levelClassOf } from './levels.ts'
import { PROGRAMS, type ProgramName } from './list.ts'

/** One run of a program, on one store. */
export interface Run {
  steps: Step[]
  /** The most memory that the process has had, including the program's own. */
  peakBytes: number
  /** The size of the closed store. */
  diskBytes: number
}

interface Step {
  name: string
  cpuMs: number
  wallMs: number
  /** The hash of the step's result. */
  digest: string
}

interface Job {
  program: ProgramName
  /** Undefined stands for `classic-level`. */
  build: Build | undefined
  sync: boolean
  size: number
  directory: string
  packagesUrl: string
}

export type ProgramJobs = typeof jobs

const jobs = serveJobs({
  async run({ program, build, sync, size, directory, packagesUrl }: Job): Promise<Run> {
    const run = await PROGRAMS[program].prepare({
      load: (specifier) => importAt(packagesUrl, specifier),
      scaled: (count) => Math.ceil(count * size),
      random: new SeededRandom(1),
    })
    const Level = await levelClassOf(build, sync)
    const steps: (Omit<Step, 'digest'> & { result: unknown })[] = []
    // Each step starts where the last one ended, so that no work falls between two steps.
    let before = readClocks()
    async function step(name: string, work: () => Promise<unknown>) {
      const result = await work()
      const after = readClocks()
      steps.push({ name, result, cpuMs: after.cpuMs - before.cpuMs, wallMs: after.wallMs - before.wallMs })
      before = after
    }
    await run({ Level, directory, step })
    return {
      peakBytes: peakResidentBytes(process.pid),
      diskBytes: diskBytes(directory),
      steps: steps.map(({ result, ...times }) => ({ ...times, digest: hash('sha256', JSON.stringify([result])) })),
    }
  },
})

function readClocks() {
  const { user, system } = process.cpuUsage()
  return { cpuMs: (user + system) / 1_000, wallMs: performance.now() }
}

/** Imports a package as a module in another folder would. `import()` ignores `NODE_PATH`. */
async function importAt(parentURL: string, specifier: string) {
  const hooks = registerHooks({
    resolve: (name, context, next) =>
      next(name, context.parentURL === import.meta.url ? { ...context, parentURL } : context),
  })
  try {
    return await import(specifier)
  } finally {
    hooks.deregister()
  }
}
