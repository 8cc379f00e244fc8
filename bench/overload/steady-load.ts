import { type ChildProcess, fork } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import { KEY_KINDS } from '../support/keys.ts'
import type { Command, GeneratorOptions, PhaseFigures, Reply } from './generator.ts'

export type LoadOptions = Omit<GeneratorOptions, 'keys'> & { keys: number }

const GENERATOR = fileURLToPath(new URL('generator-process.ts', import.meta.url))

/** Runs a `Generator` in a child process. */
export class SteadyLoad {
  #child!: ChildProcess
  #phases: string[] = []
  #finished!: Promise<PhaseFigures[]>

  static async open(options: LoadOptions) {
    const load = new SteadyLoad()
    await load.#open(options)
    return load
  }

  /** Starts a phase. Without `perSec`, it writes as fast as possible. */
  begin(phase: string, perSec?: number) {
    this.#phases.push(phase)
    this.#child.send({ kind: 'begin', perSec } satisfies Command)
  }

  /** Stops the load and returns the results by phase name. */
  async finish() {
    this.#child.send({ kind: 'finish' } satisfies Command)
    const figures = await this.#finished
    return new Map(this.#phases.map((phase, i) => [phase, figures[i]!]))
  }

  kill() {
    this.#child.kill('SIGKILL')
  }

  #open(options: LoadOptions) {
    const child = fork(GENERATOR)
    this.#child = child
    return new Promise((resolve, reject) => {
      this.#finished = new Promise((done, failed) => {
        child.on('message', (reply: Reply) => {
          if (reply.kind === 'opened') resolve(undefined)
          else done(reply.figures)
        })
        child.once('exit', (code) => {
          const failure = new Error(`the load generator exited with ${code}`)
          reject(failure)
          failed(failure)
        })
      })
      this.#finished.catch(() => {}) // finish() reports the error.
      const keys = Array.from({ length: options.keys }, (_, i) => KEY_KINDS.even(i))
      child.send({ kind: 'open', ...options, keys } satisfies Command)
    })
  }
}
