import { createHistogram } from 'node:perf_hooks'
import { setTimeout as pause } from 'node:timers/promises'

/** A histogram with three significant digits. Autocannon's own has whole milliseconds. */
export class Latencies {
  #micros = createHistogram()

  record(ms: number) {
    this.#micros.record(Math.max(1, Math.round(ms * 1000)))
  }

  get count() {
    return this.#micros.count
  }

  /** Returns milliseconds, or 0 if there are no samples. */
  percentile(percent: number) {
    return this.#micros.percentile(percent) / 1000
  }
}

export interface Timing {
  leadInSeconds: number
  seconds: number
}

export type OnWindow = (edge: 'opened' | 'closed') => void

export interface WindowFigures {
  operations: number
  p50Ms: number
  p99Ms: number
}

/** Counts the operations that end after a lead-in, and within the given time. */
export class MeasuringWindow {
  hasClosed = false
  #latencies = new Latencies()
  #endsAt = 0

  /** Goes by the clock, because a busy client's timer is late and would lengthen the window. */
  record(ms: number) {
    if (performance.now() < this.#endsAt) this.#latencies.record(ms)
  }

  /** Like {@link run}, while it keeps `job.inFlight` calls going. It waits for the last of them. */
  async drive(call: () => unknown, job: Timing & { inFlight: number }, sendEvent: OnWindow) {
    const chain = async () => {
      while (!this.hasClosed) {
        const startedAt = performance.now()
        await call()
        this.record(performance.now() - startedAt)
      }
    }
    const [figures] = await Promise.all([this.run(job, sendEvent), ...Array.from({ length: job.inFlight }, chain)])
    return figures
  }

  async run({ leadInSeconds, seconds }: Timing, sendEvent: OnWindow): Promise<WindowFigures> {
    await pause(leadInSeconds * 1_000)
    sendEvent('opened')
    this.#endsAt = performance.now() + seconds * 1_000
    await pause(seconds * 1_000)
    sendEvent('closed')
    this.hasClosed = true
    const latencies = this.#latencies
    return { operations: latencies.count, p50Ms: latencies.percentile(50), p99Ms: latencies.percentile(99) }
  }
}
