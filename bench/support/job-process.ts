import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { writeSync } from 'node:fs'
import { createInterface } from 'node:readline'
import type { Readable } from 'node:stream'
import { fileURLToPath } from 'node:url'
import { cpuSecondsOf } from '../../tools/local-cluster.ts'

const ANSWERS_FD = 3

/** Maps each kind of job to a function of the job and `sendEvent`. */
export type JobTable<Jobs> = Record<keyof Jobs, (job: never, sendEvent: (event: unknown) => void) => unknown>
type JobOf<Run> = Run extends (job: infer Job, sendEvent: never) => unknown ? Job : never
type EventOf<Run extends (...args: never) => unknown> = Parameters<Run>[1] extends (event: infer Event) => void
  ? Event
  : never

interface Answer<Event, Result> {
  event?: Event
  result: Result
  failed?: string
}

/**
 * A child process that runs one job at a time, and exits when its input ends.
 *
 * A job is a line of JSON on its standard input. It answers on file descriptor 3, with any number
 * of `{ event }` lines, and then `{ result }` or `{ failed }`.
 *
 * `Jobs` is the type of the table that the child passes to {@link serveJobs}. Import it with
 * `import type`, because any other import would run the child's program.
 */
export class JobProcess<Jobs extends JobTable<Jobs>> {
  #child: ChildProcess
  #lines: AsyncIterator<string>

  /** `script` must call {@link serveJobs}. */
  static fork<Jobs extends JobTable<Jobs>>(script: URL, runtimeFlags: string[] = []) {
    return new JobProcess<Jobs>(process.execPath, [...runtimeFlags, fileURLToPath(script)])
  }

  constructor(command: string, args: string[] = []) {
    this.#child = spawn(command, args, { stdio: ['pipe', 'inherit', 'inherit', 'pipe'] })
    // `do` reports a child that has exited.
    this.#child.stdin!.on('error', () => {})
    const input = this.#child.stdio[ANSWERS_FD] as Readable
    this.#lines = createInterface({ input })[Symbol.asyncIterator]()
  }

  get pid() {
    return this.#child.pid!
  }

  cpuSeconds() {
    return cpuSecondsOf(this.#child.pid!)
  }

  /** Resolves to the job's result. Rejects if the job throws or the process exits. */
  async do<Kind extends keyof Jobs & string>(
    job: { kind: Kind } & JobOf<Jobs[Kind]>,
    onEvent = (_event: EventOf<Jobs[Kind]>) => {},
  ): Promise<Awaited<ReturnType<Jobs[Kind]>>> {
    this.#child.stdin!.write(`${JSON.stringify(job)}\n`)
    for (;;) {
      const { done, value } = await this.#lines.next()
      if (done) throw new Error(`The client exited during the job "${job.kind}".`)
      const { event, result, failed } = JSON.parse(value) as Answer<
        EventOf<Jobs[Kind]>,
        Awaited<ReturnType<Jobs[Kind]>>
      >
      if (failed !== undefined) throw new Error(failed)
      if (event === undefined) return result
      onEvent(event)
    }
  }

  /** Ends the child's input, and waits until it has exited. */
  async finish() {
    this.#child.stdin!.end()
    if (this.#child.exitCode === null && this.#child.signalCode === null) await once(this.#child, 'exit')
  }

  stop() {
    this.#child.kill()
  }
}

/** Runs in the child. Returns `jobs`, so that the child can export their type. */
export function serveJobs<Jobs extends JobTable<Jobs>>(jobs: Jobs) {
  const send = (message: Partial<Answer<unknown, unknown>>) => writeSync(ANSWERS_FD, `${JSON.stringify(message)}\n`)
  createInterface({ input: process.stdin })
    .on('close', () => process.exit(0))
    .on('line', async (line) => {
      const { kind, ...job } = JSON.parse(line) as { kind: keyof Jobs }
      try {
        send({ result: await jobs[kind](job as never, (event) => send({ event })) })
      } catch (error) {
        send({ failed: (error instanceof Error && error.stack) || `${error}` })
      }
    })
  return jobs
}
