import { fork } from 'node:child_process'
import { fileURLToPath } from 'node:url'

/** A child process that runs one job at a time and exits with its parent. */
export class JobProcess {
  #child

  /** `script` must call {@link serveJobs}. */
  constructor(script) {
    this.#child = fork(fileURLToPath(script))
  }

  get pid() {
    return this.#child.pid
  }

  /** Resolves to the job's result. Rejects if the job throws or the process exits. */
  do(job) {
    return new Promise((resolve, reject) => {
      const onExit = (code) => reject(new Error(`the client exited with ${code}`))
      this.#child.once('exit', onExit)
      this.#child.once('message', ({ result, failed }) => {
        this.#child.off('exit', onExit)
        if (failed === undefined) resolve(result)
        else reject(new Error(failed))
      })
      this.#child.send(job)
    })
  }

  stop() {
    this.#child.kill()
  }
}

/** Runs in the child. `jobs` maps each kind of job to its function. */
export function serveJobs(jobs) {
  process.on('message', async ({ kind, ...job }) => {
    try {
      process.send({ result: await jobs[kind](job) })
    } catch (error) {
      process.send({ failed: error.stack })
    }
  })
  process.on('disconnect', () => process.exit(0))
}
