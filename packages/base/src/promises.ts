import type { CordilleraError } from './errors.js'

/** The callback of calls on hot paths, where a promise would cost too much. */
export type Done<Result> = (error: CordilleraError | undefined, result: Result) => void

/**
 * Replaces `instanceof Promise`, which is false for the result of an async function once the
 * application has replaced the global `Promise`, as zone.js does.
 */
export function isPromise(value: unknown): value is Promise<unknown> {
  return typeof (value as Promise<unknown> | undefined)?.then === 'function'
}

export function promised<Result>(start: (done: Done<Result>) => void): Promise<Result> {
  return new Promise((resolve, reject) => start((error, result) => (error ? reject(error) : resolve(result))))
}

/** Runs one task at a time. A call that arrives meanwhile shares the running task instead. */
export class SingleFlight<Result = void> {
  #running: Promise<Result> | undefined

  get isRunning(): boolean {
    return this.#running !== undefined
  }

  run(task: () => Promise<Result>): Promise<Result> {
    this.#running ??= task().finally(() => {
      this.#running = undefined
    })
    return this.#running
  }
}

/** A promise that is settled from outside. Its rejection may go unhandled. */
export class Deferred<T = void> {
  resolve!: (value: T) => void
  reject!: (error: unknown) => void
  readonly promise = new Promise<T>((resolve, reject) => {
    this.resolve = resolve
    this.reject = reject
  })

  constructor() {
    this.promise.catch(() => {})
  }
}
