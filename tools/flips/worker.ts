import { rmSync } from 'node:fs'
import { SeededRandom } from '@cordillera/base'
import { flipInCluster, prepareCluster } from './cluster.ts'
import { flipInDatabase, prepareDatabase } from './database.ts'
import type { Failure, Outcome } from './trial.ts'

/** Runs the jobs of `run.ts`, one at a time. It is a process because LevelDB may crash it. */

export interface Job {
  kind: 'cluster' | 'uncompressed' | 'database'
  /** Without a seed, the job prepares the data. */
  seed: number | undefined
  prepared: string
  scratch: string
  ports: number[]
}

export interface WorkerMessage {
  outcome: Partial<Outcome> | undefined
  isDone?: boolean
}

const report = (outcome: Outcome) =>
  new Promise((resolve) => process.send!({ outcome } satisfies WorkerMessage, resolve))

function run({ kind, prepared, scratch, ports, seed }: Job): Promise<Outcome | undefined> {
  const options = { compression: kind !== 'uncompressed' }
  if (seed === undefined)
    return kind === 'cluster' ? prepareCluster(prepared, { ports }) : prepareDatabase(prepared, options)
  const job = { prepared, scratch, ports, random: new SeededRandom(seed), report }
  return kind === 'cluster' ? flipInCluster(job) : flipInDatabase(job, options)
}

process.on('message', async (job: Job) => {
  const outcome = await run(job).catch((error: Failure) => {
    const cause = error.cause === undefined ? '' : ` (${error.cause.code}: ${error.cause.message})`
    return { failures: [`${error.stack}${cause}`] }
  })
  rmSync(job.scratch, { recursive: true, force: true })
  process.send!({ outcome, isDone: true } satisfies WorkerMessage)
})
process.on('disconnect', () => process.exit())
