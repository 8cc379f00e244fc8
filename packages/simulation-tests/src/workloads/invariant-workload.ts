import { Buffer } from 'node:buffer'
import { hasCode, type Key, keyAfter, promised, type Version } from '@cordillera/base'
import type { CordilleraNode } from '@cordillera/node'
import { keyAtFraction, keyspacePrefix, type WriteGuard } from '@cordillera/ranges'
import { checkCounter, checkSnapshot } from '../checkers/invariants.js'
import { checkPage } from '../checkers/scan-page.js'
import type { SimulatedCluster } from '../simulated-cluster.js'
import { FULL_SCAN, get, PREFIX, put, type VersionedText } from './requests.js'
import { LOST, Workload } from './workload.js'

/** Think time. Shorter pauses mean more operations and therefore slower runs. */
const PAUSE_MS_MAX = 150
const HELD_KEYS = ['a', 'b', 'c'].map((key) => keyspacePrefix('held') + key)

/**
 * Clients whose results can be checked without a linearizability search.
 *
 * - A writer visits keys in different ranges in order, and writes n to each in round n.
 * - Scanners read those keys in either direction, at once or page by page. They must see n … n, n-1
 *   … n-1, including every write acknowledged before the scan began.
 * - A holder keeps a snapshot for one key of another keyspace, and overwrites that key and its
 *   neighbours. A later read of any of them at the snapshot must fail, or agree with the first.
 * - Counters increment one key with conditional, idempotent writes, and retry until they know the
 *   outcome. The final value must equal the number of acknowledged increments.
 */
export class InvariantWorkload extends Workload {
  /** Number of successful requests. */
  operations = 0
  readonly #keys: readonly Key[]
  readonly #counterKey: Key
  /** The last acknowledged round of each key. */
  readonly #acknowledged: number[]
  #round = 0
  #increments = 0
  #ids = 0
  readonly #finished = { scans: 0, cursors: 0 }

  constructor(cluster: SimulatedCluster, ranges: number) {
    super(cluster)
    this.#keys = Array.from({ length: ranges }, (_, i) => `${PREFIX}${keyAtFraction((i + 0.5) / ranges)}round`)
    this.#counterKey = `${PREFIX}${keyAtFraction(0.7)}counter`
    this.#acknowledged = this.#keys.map(() => 0)
  }

  start(): void {
    void this.#run(() => this.#writeRound())
    void this.#run(() => this.#scan(false))
    void this.#run(() => this.#scan(true))
    void this.#run(() => this.#holdSpan())
    for (let i = 0; i < 3; i++) void this.#run(() => this.#increment())
  }

  /** Call once the cluster is healed and the clients are idle. */
  async check(): Promise<void> {
    const { value } = await this.#read(this.#counterKey)
    const detail = checkCounter(Number(value ?? 0), this.#increments)
    if (detail !== undefined) this.violations.push(detail)
  }

  #run(act: () => Promise<void>): Promise<void> {
    return this.repeat(async () => {
      await act()
      await this.sleep(this.random.below(PAUSE_MS_MAX))
    })
  }

  async #writeRound(): Promise<void> {
    const round = ++this.#round
    for (const [i, key] of this.#keys.entries()) {
      // Retries share an id, so that a delayed attempt cannot overwrite a later round.
      const idempotency = this.#newId()
      while ((await this.#put(key, `${round}`, { idempotency })) instanceof Error) await this.sleep(20)
      this.#acknowledged[i] = round
    }
  }

  async #scan(isSlow: boolean): Promise<void> {
    const before = [...this.#acknowledged]
    const seen = new Map<Key, number>()
    const reverse = this.#finished[isSlow ? 'cursors' : 'scans'] % 2 === 1
    let { start, end } = FULL_SCAN
    let at: Version = 0
    for (;;) {
      const deadlineMs = this.cluster.clock.now() + 2_000
      const plan = { start, end, reverse, limit: isSlow ? 2 : 100, bytesMax: 1 << 20, values: true, at }
      const page = await this.#attempt((node) => node.router.scan(plan, deadlineMs))
      if (page instanceof Error) {
        if (hasCode(page, 'SNAPSHOT_EXPIRED')) return
        if (this.isStopped) return
        await this.sleep(30)
        continue
      }
      const fault = checkPage(plan, page)
      if (fault !== undefined) this.violations.push(`a page at ${page.at} ${fault}`)
      at = page.at
      for (const { key, value } of page.entries) {
        if (this.#keys.includes(key)) seen.set(key, Number(Buffer.from(value).toString()))
      }
      if (!page.more) break
      const last = page.entries.at(-1)!.key
      if (reverse) end = last
      else start = `${last}\x00`
      if (isSlow) await this.sleep(this.random.below(300))
    }
    this.#finished[isSlow ? 'cursors' : 'scans']++
    const values = this.#keys.map((key) => seen.get(key) ?? 0)
    const detail = checkSnapshot(values, before)
    if (detail !== undefined) this.violations.push(`a snapshot at ${at} ${detail}`)
  }

  async #holdSpan(): Promise<void> {
    const { clock } = this.cluster
    const start = HELD_KEYS[this.random.below(HELD_KEYS.length)]!
    const spans = [{ start, end: keyAfter(start) }]
    let close = (): void => {}
    const at = await this.#attempt(async ({ snapshots }) => {
      const opened = await promised<Version>((done) => snapshots.open(0, clock.now() + 1_000, done, spans))
      close = () => snapshots.close(opened, false, spans)
      return opened
    })
    const versions = new Map<Key, Version>()
    for (let round = 0; round < 3 && !(at instanceof Error) && !this.isStopped; round++) {
      for (const key of HELD_KEYS) {
        const found = await this.#attempt(({ router }) => router.getAt(key, at, clock.now() + 1_000))
        if (found instanceof Error) continue
        const version = found?.version ?? 0
        if (version !== (versions.get(key) ?? version)) this.violations.push(`two reads at ${at} disagree`)
        versions.set(key, version)
        await this.#put(key, 'v', {})
      }
      await this.sleep(this.random.below(2_000))
    }
    close()
  }

  async #increment(): Promise<void> {
    const { value, version } = await this.#read(this.#counterKey)
    const idempotency = this.#newId()
    const next = `${Number(value ?? 0) + 1}`
    for (;;) {
      const answer = await this.#put(this.#counterKey, next, { ifVersion: version, idempotency })
      if (!(answer instanceof Error)) {
        this.#increments++
        return
      }
      if (hasCode(answer, 'VERSION_MISMATCH')) return
      await this.sleep(this.random.below(50))
    }
  }

  #newId(): Uint8Array {
    const id = Buffer.alloc(32)
    id.writeUInt32LE(++this.#ids)
    return id
  }

  async #read(key: Key): Promise<VersionedText> {
    for (;;) {
      const found = await this.#attempt((node) => get(node, key, this.cluster.clock.now() + 1_000))
      if (!(found instanceof Error)) return found
      await this.sleep(20)
    }
  }

  async #put(key: Key, value: string, guard: WriteGuard): Promise<Version | Error> {
    // A short timeout leaves many outcomes unknown.
    const timeoutMs = 30 + this.random.below(400)
    return await this.#attempt((node) => put(node, key, value, this.cluster.clock.now() + timeoutMs, guard))
  }

  /** Sends a request through a random gateway, and drops one answer in ten. */
  async #attempt<T>(act: (node: CordilleraNode) => Promise<T>): Promise<T | Error> {
    const machine = this.pickGateway()
    if (machine === undefined) return LOST
    const isDropped = this.random.below(10) === 0 && !this.isStopped
    const result = await this.attempt(act, machine)
    if (!(result instanceof Error)) this.operations++
    return isDropped ? LOST : result
  }
}
