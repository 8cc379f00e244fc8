import type { Key } from '@cordillera/base'
import { ReadBatchSizer } from '@cordillera/storage'

type Rows = (Uint8Array | undefined)[]
/** Reads keys of one snapshot in one trip through the thread pool. */
type GetMany = (keys: Key[]) => Promise<Rows>

interface LookUp {
  readonly getMany: GetMany
  readonly key: Key
  resolve(rows: Rows): void
  reject(error: unknown): void
}

/** A thread makes only one trip per turn of the event loop, so queued keys share trips. */
const TRIP_KEYS_MAX = 32

/** Runs slow reads in order of arrival, on a limited number of the thread pool's threads. */
export class ReadThreadLimiter {
  #free: number
  readonly #queue: (LookUp | (() => Promise<void>))[] = []
  readonly #window = new ReadBatchSizer()
  #isScheduled = false

  /** Takes half of a pool whose `UV_THREADPOOL_SIZE` is `poolSize`. Log syncs need the rest. */
  constructor(poolSize = '4') {
    this.#free = Math.max(1, Math.min(Number.parseInt(poolSize, 10), 1_024) >> 1)
  }

  run<T>(read: () => Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => this.#add(() => read().then(resolve, reject)))
  }

  lookUp(getMany: GetMany, keys: readonly Key[]): Promise<Rows> {
    if (keys.length !== 1) return this.run(() => getMany([...keys]))
    return new Promise((resolve, reject) => this.#add({ getMany, key: keys[0]!, resolve, reject }))
  }

  #add(job: LookUp | (() => Promise<void>)): void {
    this.#queue.push(job)
    if (this.#isScheduled || this.#free === 0) return
    // Wait for the caller's other keys, to divide them evenly among the threads.
    this.#isScheduled = true
    void Promise.resolve().then(() => {
      this.#isScheduled = false
      this.#dispatch()
    })
  }

  #dispatch(): void {
    while (this.#free > 0 && this.#queue.length > 0) {
      const first = this.#queue.shift()!
      const trip = typeof first === 'function' ? first() : this.#fetch(this.#takeTrip(first))
      this.#free--
      void trip.then(() => {
        this.#free++
        this.#dispatch()
      })
    }
  }

  #takeTrip(first: LookUp): LookUp[] {
    const size = Math.min((this.#queue.length + 1) / this.#free, this.#window.keys, TRIP_KEYS_MAX)
    const trip = [first]
    for (const job of this.#queue) {
      if (trip.length >= size || typeof job === 'function' || job.getMany !== first.getMany) break
      trip.push(job)
    }
    this.#queue.splice(0, trip.length - 1)
    return trip
  }

  async #fetch(trip: readonly LookUp[]): Promise<void> {
    try {
      const rows = await trip[0]!.getMany(trip.map(({ key }) => key))
      this.#window.onRead(Math.max(...rows.map((row) => row?.length ?? 0)))
      for (const [i, { resolve }] of trip.entries()) resolve([rows[i]])
    } catch (error) {
      // An unreadable key must not fail the others.
      if (trip.length === 1) trip[0]!.reject(error)
      else for (const lookUp of trip) await this.#fetch([lookUp])
    }
  }
}
