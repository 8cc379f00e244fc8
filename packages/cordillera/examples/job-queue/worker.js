/** `node worker.js NAME` squares the numbers in the queue. `--crash` kills it in its first job. */
import { setTimeout } from 'node:timers/promises'
import { open } from 'cordillera'
import { drain } from './queue.js'

const db = open('./data/job-queue', { valueEncoding: 'json' }) // all processes share this directory
await drain(db, async ({ n }) => {
  console.log(`worker ${process.argv[2]} starts job ${n}`)
  await setTimeout(200) // stands for real work
  if (process.argv.includes('--crash')) process.kill(process.pid, 'SIGKILL')
  return n * n
})
await db.close()
