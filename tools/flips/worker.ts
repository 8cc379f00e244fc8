import { rmSync } from 'node:fs'
import { SeededRandom } from '@cordillera/base'
import { flipInCluster, prepareCluster } from './cluster.js'
import { flipInDatabase, prepareDatabase } from './database.js'

/** Runs the jobs of `run.ts`, one at a time. It is a process because LevelDB may crash it. */

const report = (outcome) => new Promise((resolve) => process.send({ outcome }, resolve))

function run({ kind, prepared, scratch, ports, seed }) {
  const options = { compression: kind !== 'uncompressed' }
  if (seed === undefined)
    return kind === 'cluster' ? prepareCluster(prepared, { ports }) : prepareDatabase(prepared, options)
  const job = { prepared, scratch, ports, random: new SeededRandom(seed), report }
  return kind === 'cluster' ? flipInCluster(job) : flipInDatabase(job, options)
}

process.on('message', async (/** @type {any} */ job) => {
  const outcome = await run(job).catch((error) => {
    const cause = error.cause === undefined ? '' : ` (${error.cause.code}: ${error.cause.message})`
    return { failures: [`${error.stack}${cause}`] }
  })
  rmSync(job.scratch, { recursive: true, force: true })
  process.send({ outcome, isDone: true })
})
process.on('disconnect', () => process.exit())
