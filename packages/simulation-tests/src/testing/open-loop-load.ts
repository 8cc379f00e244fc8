import { CordilleraError } from '@cordillera/base'
import type { VirtualCluster } from '@cordillera/simulator'

/** Starts calls at random times and at a given rate, whether or not earlier ones have ended. */
export class OpenLoopLoad {
  /** The duration of the slowest call that was offered, whatever its outcome. */
  slowestMs = 0
  readonly #cluster: VirtualCluster
  readonly #call: () => Promise<unknown>
  readonly #timeoutMs: number
  #outcomes: Record<string, number> = {}

  /** A call that succeeds after more than `timeoutMs` counts as `late`, and not as `ok`. */
  constructor(cluster: VirtualCluster, call: () => Promise<unknown>, timeoutMs: number) {
    this.#cluster = cluster
    this.#call = call
    this.#timeoutMs = timeoutMs
  }

  /** Counts the calls that end in this time, by `ok`, `late` or error code. */
  async run(perSec: number, ms: number): Promise<Record<string, number>> {
    this.offer(perSec, ms)
    await this.#cluster.clock.run(ms)
    return this.takeOutcomes()
  }

  /** Schedules the calls, but leaves it to the caller to run the clock. */
  offer(perSec: number, ms: number): void {
    const random = this.#cluster.fork()
    const gapMs = 1_000 / perSec
    for (let atMs = 0; atMs < ms; atMs += gapMs)
      this.#cluster.clock.after(atMs + (gapMs * random.below(100)) / 100, () => void this.#start())
  }

  takeOutcomes(): Record<string, number> {
    const outcomes = this.#outcomes
    this.#outcomes = {}
    return outcomes
  }

  /** The successes per second of a fixed number of callers, each of which waits for its answer. */
  async measureCapacity(callers: number, ms: number): Promise<number> {
    const { clock } = this.#cluster
    const startMs = clock.now()
    const repeat = async (): Promise<number> => {
      let calls = 0
      for (; clock.now() < startMs + ms; calls++) await this.#call()
      return calls
    }
    const counts = await this.#cluster.settle(Promise.all(Array.from({ length: callers }, repeat)), 10 * ms)
    return (1_000 * counts.reduce((sum, count) => sum + count)) / (clock.now() - startMs)
  }

  async #start(): Promise<void> {
    const { clock } = this.#cluster
    const startMs = clock.now()
    const outcome = await this.#call().then(
      () => (clock.now() <= startMs + this.#timeoutMs ? 'ok' : 'late'),
      (error) => (error instanceof CordilleraError ? error.code : Promise.reject(error)),
    )
    this.slowestMs = Math.max(this.slowestMs, clock.now() - startMs)
    this.#outcomes[outcome] = (this.#outcomes[outcome] ?? 0) + 1
  }
}
