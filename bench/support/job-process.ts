import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { writeSync } from 'node:fs'
import { createInterface } from 'node:readline'
import { fileURLToPath } from 'node:url'
import { cpuSecondsOf } from '../../tools/local-cluster.js'

const ANSWERS_FD = 3

/**
 * A child process that runs one job at a time, and exits when its input ends.
 *
 * A job is a line of JSON on its standard input. It answers on file descriptor 3, with any number
 * of `{ event }` lines, and then `{ result }` or `{ failed }`.
 */
export class JobProcess {
  #child
  #lines

  /** `script` must call {@link serveJobs}. */
  static fork(script) {
    return new JobProcess(process.execPath, [fileURLToPath(script)])
  }

  constructor(command, args = []) {
    this.#child = spawn(command, args, { stdio: ['pipe', 'inherit', 'inherit', 'pipe'] })
    // `do` reports a child that has exited.
    this.#child.stdin.on('error', () => {})
    const input = /** @type {import('node:stream').Readable} */ (this.#child.stdio[ANSWERS_FD])
    this.#lines = createInterface({ input })[Symbol.asyncIterator]()
  }

  get pid() {
    return this.#child.pid
  }

  cpuSeconds() {
    return cpuSecondsOf(this.#child.pid)
  }

  /** Resolves to the job's result. Rejects if the job throws or the process exits. */
  async do(job, onEvent = (_event) => {}) {
    this.#child.stdin.write(`${JSON.stringify(job)}\n`)
    for (;;) {
      const { done, value } = await this.#lines.next()
      if (done) throw new Error(`The client exited during the job "${job.kind}".`)
      const { event, result, failed } = JSON.parse(value)
      if (failed !== undefined) throw new Error(failed)
      if (event === undefined) return result
      onEvent(event)
    }
  }

  /** Ends the child's input, and waits until it has exited. */
  async finish() {
    this.#child.stdin.end()
    if (this.#child.exitCode === null && this.#child.signalCode === null) await once(this.#child, 'exit')
  }

  stop() {
    this.#child.kill()
  }
}

/** Runs in the child. `jobs` maps each kind of job to a function of the job and `sendEvent`. */
export function serveJobs(jobs) {
  const send = (message) => writeSync(ANSWERS_FD, `${JSON.stringify(message)}\n`)
  createInterface({ input: process.stdin })
    .on('close', () => process.exit(0))
    .on('line', async (line) => {
      const { kind, ...job } = JSON.parse(line)
      try {
        send({ result: await jobs[kind](job, (event) => send({ event })) })
      } catch (error) {
        send({ failed: error.stack })
      }
    })
}
