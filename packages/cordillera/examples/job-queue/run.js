/** One worker dies during a job. Two others finish the queue, including that job. */
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { open } from 'cordillera'
import { enqueue } from './queue.js'

const db = open('./data/job-queue', { valueEncoding: 'json' })
await db.clear()
for (let n = 1; n <= 6; n++) await enqueue(db, n, { n })

const runWorker = (...args) => once(fork(new URL('worker.js', import.meta.url), args), 'exit')
await runWorker('a', '--crash')
await Promise.all([runWorker('b'), runWorker('c')])

console.log('results:', (await db.values({ prefix: 'results/' }).all()).join(' '))
await db.close()
