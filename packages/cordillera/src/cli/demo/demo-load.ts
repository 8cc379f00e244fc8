import { createHash, randomBytes } from 'node:crypto'
import { setTimeout as delay } from 'node:timers/promises'
import type { DemoState, ScanAnswer } from '@cordillera/api'
import { CordilleraError, hasCode } from '@cordillera/base'
import type { DemoCluster } from './demo-cluster.js'

export const KEYSPACE = 'tour'

/** 12 MiB. The values are random, because LevelDB would compress others. */
const SLOTS = 3_072
/** Large values fill enough ranges for the tour with few writes. */
const SLOT_BYTES = 4_096
/** A batch has 512 KiB, half of the size at which the tour splits a range. */
const SLOTS_PER_BATCH = 128
/** Enough to show in the charts, and light enough for a laptop that runs all nodes. */
const OPS_PER_SEC = 500
/** Ten operations per tick make a steady load instead of bursts. */
const TICK_MS = 20
/** Requests must not pile up while a killed node's ranges elect new leaders. */
const PENDING_MAX = 200
/** Each write adds a key that the demo remembers and checks, so most operations read. */
const WRITE_FRACTION = 0.2
/** With `HOT_SLOTS`, this makes a hot spot that stands out in the heatmap. */
const HOT_FRACTION = 0.8
const HOT_SLOTS = SLOTS / 8
/** The time that the hot spot takes to cross all keys. */
const DRIFT_MS = 120_000
/** From then on the load only reads, so that the demo's memory is bounded. */
const WRITES_MAX = 500_000
/** Failures last about as long as an election, so faster retries would not help. */
const FAILED_CALL_PAUSE_MS = 500
/** Outlasts the restart of a node on a slow machine. */
const RETRIES_MS = 60_000

/**
 * Sends requests to the demo, and remembers every write that was acknowledged. No two writes have
 * the same key, so each of them can be read back.
 */
export class DemoLoad {
  check: DemoState['check'] = null
  readonly #cluster: Pick<DemoCluster, 'running' | 'send' | 'json'>
  /** The digest of each value, by key, in the order of the acknowledgements. */
  readonly #acknowledged = new Map<string, string>()
  /** Keeps the keys apart from those of earlier runs. */
  readonly #run = randomBytes(3).toString('hex')
  #sequence = 0
  #timer: NodeJS.Timeout | undefined
  #pending = 0
  #failed = 0
  #successesMs: number[] = []

  constructor(cluster: Pick<DemoCluster, 'running' | 'send' | 'json'>) {
    this.#cluster = cluster
  }

  get state(): DemoState['load'] {
    return {
      isRunning: this.#timer !== undefined,
      opsPerSec: this.#lastSecond().length,
      acknowledgedWrites: this.#acknowledged.size,
      failedOps: this.#failed,
    }
  }

  start(): void {
    let lastMs = performance.now()
    this.#timer ??= setInterval(() => {
      // Late ticks must not lower the rate.
      const due = Math.round((OPS_PER_SEC * (performance.now() - lastMs)) / 1_000)
      lastMs = performance.now()
      this.#successesMs = this.#lastSecond()
      const count = Math.min(due, PENDING_MAX - this.#pending)
      for (let i = 0; i < count; i++) void this.#operate()
    }, TICK_MS)
  }

  stop(): void {
    clearInterval(this.#timer)
    this.#timer = undefined
  }

  /** Stops the load and waits for its last answers, so that a check then covers every write. */
  async finish(signal: AbortSignal): Promise<void> {
    this.stop()
    while (this.#pending > 0) await delay(TICK_MS, undefined, { signal })
  }

  async fill(signal: AbortSignal): Promise<void> {
    for (let from = 0; from < SLOTS; from += SLOTS_PER_BATCH) {
      const ops = Array.from({ length: SLOTS_PER_BATCH }, (_, i) => {
        return { op: 'put', key: `${slotName(from + i)}/${this.#run}`, value: randomText(SLOT_BYTES) }
      })
      // A repeated tour would overwrite them with other values.
      const fresh = ops.filter(({ key }) => !this.#acknowledged.has(key))
      if (fresh.length === 0) continue
      const request = { method: 'POST', body: { ops: fresh }, signal }
      await retryRequest(signal, () => this.#cluster.send(`/v1/batch?keyspace=${KEYSPACE}`, request))
      for (const { key, value } of fresh) this.#acknowledged.set(key, digest(value))
    }
  }

  /** Reads back every write that has been acknowledged by now. The result is also in `check`. */
  async verify(signal: AbortSignal): Promise<NonNullable<DemoState['check']>> {
    const missing = new Map(this.#acknowledged)
    const checkedWrites = missing.size
    this.check = { state: 'running', checkedWrites, lostWrites: 0 }
    try {
      await retryRequest(signal, async () => {
        for (let query: string | undefined = `keyspace=${KEYSPACE}`; query !== undefined && missing.size > 0;) {
          const page: ScanAnswer = await this.#cluster.json(`/v1/kv?${query}`, { signal })
          for (const { key, value = '' } of page.entries) if (missing.get(key) === digest(value)) missing.delete(key)
          query = page.cursor && `cursor=${page.cursor}`
        }
      })
    } catch (error) {
      this.check = { state: 'failed', checkedWrites, lostWrites: 0 }
      throw error
    }
    this.check = { state: 'done', checkedWrites, lostWrites: missing.size }
    return this.check
  }

  /** Forgets the result of the last check. Lost writes are never outdated, so they stay. */
  outdateCheck(): void {
    if (this.check?.lostWrites === 0) this.dismissCheck()
  }

  dismissCheck(): void {
    if (this.check?.state !== 'running') this.check = null
  }

  async #operate(): Promise<void> {
    const ready = this.#cluster.running.filter((node) => node.isReady)
    const node = ready[Math.floor(Math.random() * ready.length)]
    const prefix = `${slotName(pickSlot(performance.now()))}/${this.#run}`
    this.#pending++
    try {
      if (Math.random() < WRITE_FRACTION && this.#acknowledged.size < WRITES_MAX) {
        const [key, body] = [`${prefix}-${++this.#sequence}`, randomText(64)]
        await this.#cluster.send(`/v1/kv/${key}?keyspace=${KEYSPACE}`, { method: 'PUT', body, node })
        this.#acknowledged.set(key, digest(body))
      } else {
        await this.#cluster.send(`/v1/kv/${prefix}?keyspace=${KEYSPACE}`, { node }).catch((error) => {
          if (!hasCode(error, 'KEY_NOT_FOUND')) throw error
        })
      }
      this.#successesMs.push(performance.now())
    } catch {
      this.#failed++
    } finally {
      this.#pending--
    }
  }

  #lastSecond(): number[] {
    const sinceMs = performance.now() - 1_000
    return this.#successesMs.filter((ms) => ms > sinceMs)
  }
}

/** Repeats a request that is safe to repeat, until it succeeds or a minute has passed. */
export async function retryRequest<T>(signal: AbortSignal, attempt: () => Promise<T>): Promise<T> {
  const deadlineMs = performance.now() + RETRIES_MS
  for (;;) {
    try {
      return await attempt()
    } catch (error) {
      const isPassing = error instanceof CordilleraError && error.code !== 'BAD_REQUEST'
      if (!isPassing || performance.now() > deadlineMs) throw error
    }
    await delay(FAILED_CALL_PAUSE_MS, undefined, { signal })
  }
}

function pickSlot(nowMs: number): number {
  if (Math.random() >= HOT_FRACTION) return Math.floor(Math.random() * SLOTS)
  return Math.floor((nowMs / DRIFT_MS) * SLOTS + ((Math.random() + Math.random()) / 2) * HOT_SLOTS) % SLOTS
}

function slotName(slot: number): string {
  return String(slot).padStart(4, '0')
}

function randomText(length: number): string {
  return randomBytes((length * 3) / 4).toString('base64url')
}

function digest(value: string): string {
  return createHash('sha256').update(value).digest().toString('base64url', 0, 9)
}
