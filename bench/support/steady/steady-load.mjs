import { fork } from 'node:child_process'
import { setTimeout as pause } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { KEY_KINDS } from '../keys.mjs'

/** Runs `generator.mjs` in a child process, while the caller operates on the cluster. */
const GENERATOR = fileURLToPath(new URL('generator.mjs', import.meta.url))

export class SteadyLoad {
  #child
  #phases = []
  #acknowledged = []
  #failure
  #finished

  /** @param options `addresses` of the gateways, `connections`, `keys`, `valueBytes` */
  static async open(options) {
    const load = new SteadyLoad()
    await load.#open(options)
    return load
  }

  /** Starts a phase. Without `perSec`, it writes as fast as possible. */
  begin(phase, perSec) {
    this.#phases.push(phase)
    this.#child.send({ kind: 'begin', perSec })
  }

  /** The number of acknowledged writes in the current phase. */
  get acknowledged() {
    return this.#acknowledged[this.#phases.length - 1] ?? 0
  }

  async untilAcknowledged(writes, timeoutSeconds) {
    const deadlineMs = performance.now() + timeoutSeconds * 1000
    while (this.acknowledged < writes) {
      if (this.#failure !== undefined) throw this.#failure
      if (performance.now() > deadlineMs) {
        throw new Error(`${this.acknowledged} of ${writes} writes are acknowledged after ${timeoutSeconds} s`)
      }
      await pause(20)
    }
  }

  /** Stops the load and returns the results by phase name. */
  async finish() {
    this.#child.send({ kind: 'finish' })
    const figures = await this.#finished
    return new Map(this.#phases.map((phase, i) => [phase, figures[i]]))
  }

  kill() {
    this.#child.kill('SIGKILL')
  }

  #open(options) {
    const child = fork(GENERATOR)
    this.#child = child
    return new Promise((resolve, reject) => {
      this.#finished = new Promise((done, failed) => {
        child.on('message', (/** @type {any} */ { kind, acknowledged, figures }) => {
          if (kind === 'opened') resolve(undefined)
          else if (kind === 'progress') this.#acknowledged = acknowledged
          else done(figures)
        })
        child.once('exit', (code) => {
          this.#failure = new Error(`the load generator exited with ${code}`)
          reject(this.#failure)
          failed(this.#failure)
        })
      })
      this.#finished.catch(() => {}) // finish() reports the error.
      const keys = Array.from({ length: options.keys }, (_, i) => KEY_KINDS.even(i))
      child.send({ kind: 'open', ...options, keys })
    })
  }
}
