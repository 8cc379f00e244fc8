import type { CordilleraError } from './errors.js'

/** The callback of calls on hot paths, where a promise would cost too much. */
export type Done<Result> = (error: CordilleraError | undefined, result: Result) => void

export function promised<Result>(start: (done: Done<Result>) => void): Promise<Result> {
  return new Promise((resolve, reject) => start((error, result) => (error ? reject(error) : resolve(result))))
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
