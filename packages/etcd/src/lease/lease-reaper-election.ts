import { assertShorter, ignoreCoded, ignoreMismatch, sleep } from '@cordillera/base'
import type { EtcdBackend } from '../etcd-backend.js'
import { decodeNumber, ELECTED_ROW, encodeNumber } from '../rows.js'

/** How often the winner rewrites the row. Each heartbeat is a write, even in an idle cluster. */
const HEARTBEAT_MS = 2_000
/** The others take over after this silence, plus the time of this many reads of the row. */
const SILENCE_MS = 7_000
const SILENCE_READS = 10
// One late heartbeat does not replace the winner.
assertShorter(2 * HEARTBEAT_MS, SILENCE_MS)
/** Generous, because a failed call ends the term, and the next one must read all leases again. */
const CALL_MS = 10_000
/** Short, because a shutdown waits for it. If it fails, the others take over after `SILENCE_MS`. */
const RESIGN_MS = 2_000

/**
 * Chooses the gateway that ends leases, much as Kubernetes elects its controllers. The winner keeps
 * rewriting one row, and another gateway takes over once that row has stopped changing.
 *
 * Two gateways may both count as elected for a while. A lock would rule that out, but then a slow
 * cluster could elect none at all (decision 0003).
 */
export class LeaseReaperElection {
  isWon = false
  readonly #backend: EtcdBackend
  readonly #onChange: () => void
  readonly #id: number
  #seen = { version: 0, atMs: 0 }
  #mayOwnRow = false
  #restsUntilMs = Number.NEGATIVE_INFINITY
  #isClosed = false

  constructor(backend: EtcdBackend, onChange: () => void) {
    this.#backend = backend
    this.#onChange = onChange
    this.#id = backend.router.random.u32()
  }

  async run(): Promise<void> {
    while (!this.#isClosed) {
      const isWon = await this.#campaign().catch(ignoreCoded)
      if (this.#isClosed) return
      this.#setWon(isWon === true && this.#isCandidate)
      await sleep(this.#backend.clock, HEARTBEAT_MS)
    }
  }

  /** Lets another gateway take over at its next heartbeat. */
  async resign(): Promise<void> {
    const nowMs = this.#backend.clock.now()
    this.#restsUntilMs = nowMs + 2 * HEARTBEAT_MS
    this.#setWon(false)
    if (!this.#mayOwnRow) return
    const row = await this.#backend.get(ELECTED_ROW, nowMs + RESIGN_MS).catch(ignoreCoded)
    if (row === undefined || decodeNumber(row.value) !== this.#id) return
    await this.#backend.write(ELECTED_ROW, undefined, nowMs + RESIGN_MS, { ifVersion: row.version }).catch(ignoreCoded)
  }

  close(): Promise<void> {
    this.#isClosed = true
    return this.resign()
  }

  get #isCandidate(): boolean {
    return !this.#isClosed && this.#backend.clock.now() >= this.#restsUntilMs
  }

  async #campaign(): Promise<boolean> {
    const { clock } = this.#backend
    const askedMs = clock.now()
    const row = await this.#backend.get(ELECTED_ROW, askedMs + CALL_MS)
    const [version, nowMs] = [row?.version ?? 0, clock.now()]
    if (version !== this.#seen.version) this.#seen = { version, atMs: nowMs }
    const isSilent = nowMs - this.#seen.atMs >= SILENCE_MS + SILENCE_READS * (nowMs - askedMs)
    const isTaken = row !== undefined && decodeNumber(row.value) !== this.#id && !isSilent
    this.#mayOwnRow = !isTaken
    if (isTaken || !this.#isCandidate) return false
    const claim = this.#backend.write(ELECTED_ROW, encodeNumber(this.#id), nowMs + CALL_MS, { ifVersion: version })
    return (await claim.catch(ignoreMismatch)) !== undefined
  }

  #setWon(isWon: boolean): void {
    if (isWon === this.isWon) return
    this.isWon = isWon
    this.#onChange()
  }
}
