/** A job queue for any number of workers. A job stays in the queue until its result is stored. */
import { setTimeout } from 'node:timers/promises'

/** Workers take the jobs in the order of their ids. */
export function enqueue(db, id, job) {
  return db.put(`jobs/${id}`, job)
}

/**
 * Runs `handle` for jobs until the queue is empty, and stores each result once. If a worker dies,
 * another one repeats its job, so effects outside the database must be safe to repeat.
 */
export async function drain(db, handle) {
  const session = db.session({ ttl: 10_000 }) // the locks of a dead worker end after ten seconds

  async function runJob(key, lock) {
    const job = await db.get(key)
    if (job === undefined) return // another worker has finished it since we listed it
    const result = await handle(job)
    const finish = [
      { type: 'del', key },
      { type: 'put', key: key.replace('jobs/', 'results/'), value: result },
    ]
    await db.batch(finish, { while: lock }) // refused if the lock has passed to another worker
  }

  try {
    for (;;) {
      const keys = await db.keys({ prefix: 'jobs/', limit: 100 }).all()
      if (keys.length === 0) return
      for (const key of keys) {
        try {
          await session.withLock(key, (lock) => runJob(key, lock), { wait: 0 })
        } catch (error) {
          if (!['LOCK_HELD', 'LOCK_LOST', 'UNAVAILABLE'].includes(error.code)) throw error
        }
      }
      await setTimeout(250) // other workers may hold all remaining jobs
    }
  } finally {
    await session.close()
  }
}
