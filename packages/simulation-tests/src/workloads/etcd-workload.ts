import { countWhile, type Version } from '@cordillera/base'
import {
  BOOKMARK_ROWS,
  type Call,
  ELECTED_ROW,
  EtcdError,
  type EtcdGateway,
  etcdBudgetOf,
  etcdError,
  FIRST_ROW,
  Status,
  toEtcdError,
  WatchFilter,
  type WatchResponse,
} from '@cordillera/etcd'
import { ETCD_META_SPAN, spanContains } from '@cordillera/ranges'
import { oneOf, type SimulatedNode, sample } from '@cordillera/simulator'
import { EtcdModel, type Keys, type Step, type Txn, type TxnRecord, type WatchRecord } from '../checkers/etcd-model.js'
import { EtcdGateways } from '../etcd-gateways.js'
import type { SimulatedCluster } from '../simulated-cluster.js'
import { entryOf, rangeRequest, sendTxn, watchRequest } from './etcd-requests.js'
import type { OptionsOf } from './read-options.js'
import { FULL_SCAN } from './requests.js'
import { Workload } from './workload.js'

/** Times are true times, which no fault changes. */
interface LeaseRecord {
  /** The promise of the last grant or renewal. */
  safeUntilMs: number
  /** The highest revision at which it was reported alive. */
  aliveAt: Version
  revokedAtMs: number
  /** The earliest proofs that it was gone. */
  goneAtMs: number
  goneAt: Version
}

type WatchShape = Pick<WatchRecord, 'key' | 'end' | 'prevKv' | 'only'>

const EVERYTHING: WatchShape = { key: 'a', end: '~', prevKv: false, only: undefined }
const NEVER = Number.POSITIVE_INFINITY
/** A tenth of the shortest lease, so that polls see a lease both before and after its end. */
const POLL_MS = 200

/** Uses the etcd API through random gateways, and checks all answers against `EtcdModel`. */
export class EtcdWorkload extends Workload {
  /** `unchecked` counts the answers that fell into a lost part of the history. */
  readonly counts = { answers: 0, unchecked: 0, events: 0, compactions: 0, renewals: 0, expiries: 0, memoryWaits: 0 }
  readonly #gateways: EtcdGateways
  readonly #clients: number
  readonly #keys: readonly string[]
  readonly #clockRateMax: number
  readonly #txns: TxnRecord[] = []
  /** The watches of all keys. There are several if the history was lost. */
  readonly #logs: WatchRecord[] = []
  readonly #watches: WatchRecord[] = []
  readonly #leases = new Map<number, LeaseRecord>()
  readonly #modRevisions = new Map<string, Version>()
  /** When the highest revision that clients have seen rose. */
  readonly #seen = [{ revision: 0, atMs: 0 }]
  #watchers: Promise<unknown> | undefined
  /** The watchers stop here. */
  #lastRevision: Version = NEVER
  #ids = 0

  /** A lease may be short by `clockRateMax`, the speed of the fastest monotonic clock. */
  constructor(cluster: SimulatedCluster, { clients, keys }: OptionsOf<'etcd'>, clockRateMax: number) {
    super(cluster)
    this.#gateways = new EtcdGateways(cluster)
    this.#clients = clients
    this.#keys = [...'abcdefghijklmnopqrstuvwxyz'].slice(0, keys)
    this.#clockRateMax = clockRateMax
  }

  start(): void {
    const only = oneOf(this.random, ['puts', 'deletes'] as const)
    this.#watchers = Promise.all([
      this.#follow(EVERYTHING, this.#logs),
      this.#follow({ ...EVERYTHING, prevKv: true }, this.#watches),
      this.#follow({ prevKv: true, only, ...this.#drawKeys() }, this.#watches),
    ])
    for (let i = 0; i < this.#clients; i++) void this.#repeat(() => this.#transact(this.#drawTxn()))
    for (let i = 0; i < 2; i++) void this.#repeat(() => this.#holdLease())
  }

  /** Call once the clients are idle. Resolves when all leases have ended and all watches caught up. */
  async check(): Promise<void> {
    while (this.#lastRevision === NEVER) {
      await this.sleep(POLL_MS)
      const plan = { ...FULL_SCAN, ...ETCD_META_SPAN }
      const rows = await this.#send((_, { deadlineMs }, { node }) => node!.router.scan(plan, deadlineMs))
      const outlastsLeases = (key: string) =>
        key === FIRST_ROW || key === ELECTED_ROW || spanContains(BOOKMARK_ROWS, key)
      if (!(rows instanceof EtcdError) && rows.entries.every(({ key }) => outlastsLeases(key)))
        this.#lastRevision = rows.at
    }
    const last = await this.#list(EVERYTHING, 0)
    this.#lastRevision = last.since
    for (const { key, lease } of last.listed) if (lease !== 0) this.violations.push(`${key} outlived lease ${lease}`)
    await this.#watchers
    for (const machine of this.cluster.machines.filter(({ node }) => node !== undefined)) {
      const budget = this.#gateways.budgetOf(machine)
      this.counts.memoryWaits += etcdBudgetOf(budget).answers.stats.delayed
      if (budget.bytes + budget.waitingBytes > 0) this.violations.push(`${machine.address} still holds memory for etcd`)
    }
    await this.#gateways.close()

    const models = this.#logs.map((log) => new EtcdModel(log))
    for (const model of models) {
      this.violations.push(...model.checkTxns(this.#txns, (id, revision) => this.#onGone(id, revision)))
      for (const watch of [...this.#watches, last]) this.violations.push(...model.checkWatch(watch))
    }
    for (const { answer } of this.#txns) {
      if (answer && !models.some((model) => model.covers(answer.revision))) this.counts.unchecked++
    }
    for (const [id, { safeUntilMs, aliveAt, revokedAtMs, goneAtMs, goneAt }] of this.#leases) {
      if (aliveAt >= goneAt) this.violations.push(`lease ${id} was gone at ${goneAt}, but alive at ${aliveAt}`)
      if (goneAtMs >= revokedAtMs) continue
      this.counts.expiries++
      if (goneAtMs < safeUntilMs) this.violations.push(`lease ${id} ended ${safeUntilMs - goneAtMs} ms early`)
    }
  }

  #repeat(act: () => Promise<void>): Promise<void> {
    return this.repeat(async () => {
      if (this.#logs.length > 0) await act()
      await this.sleep(this.random.below(4) === 0 ? this.randomMs(1_500) : 1)
    })
  }

  #drawKeys(): Keys {
    const [key, end] = sample(this.random, this.#keys, 2).sort()
    return { key: key!, end: this.random.below(2) === 0 ? end : undefined }
  }

  #drawTxn(): Txn {
    const { random } = this
    const drawSteps = (keys: readonly string[]) =>
      keys.map((key): Step => {
        const kind = oneOf(random, ['put', 'put', 'put', 'range', 'range', 'delete'] as const)
        const prevKv = random.below(3) === 0
        if (kind === 'range') return { kind, ...this.#drawKeys() }
        if (kind === 'delete')
          return { kind, prevKv, ...(keys.length === 1 ? oneOf(random, [{ key }, this.#drawKeys()]) : { key }) }
        const lease = oneOf(random, [0, 0, 0, 0, ...[...this.#leases.keys()].slice(-2)])
        return { kind, prevKv, key, value: `v${++this.#ids}`, lease }
      })
    const keys = sample(random, this.#keys, oneOf(random, [1, 1, 2, 3]))
    const compared = oneOf(random, [[], keys, sample(random, this.#keys, 1)])
    const compare = compared.map((key) => ({ key, modRevision: this.#modRevisions.get(key) ?? 0 }))
    return { compare, success: drawSteps(keys), failure: drawSteps(compared.slice(0, random.below(2))) }
  }

  async #transact(txn: Txn): Promise<void> {
    const after = this.#newest
    const answer = await this.#send((gateway, call) => sendTxn(gateway, txn, call))
    if (answer instanceof EtcdError) {
      if (answer.code === Status.UNAVAILABLE) this.#txns.push({ txn, after, answer: undefined })
      return
    }
    this.#onRevision(answer.revision, after)
    this.#txns.push({ txn, after, answer })
    this.counts.answers++
    for (const step of answer.succeeded ? txn.success : txn.failure) {
      if (step.kind === 'put' && step.lease !== 0) this.#onAlive(step.lease, answer.revision, 0, 0)
    }
  }

  /** Renews a lease a few times, often just as it ends. Then revokes it, or watches it expire. */
  async #holdLease(): Promise<void> {
    const { random, cluster } = this
    const id = ++this.#ids
    const request = { id: BigInt(id), ttl: 2 + random.below(2), keys: false }
    const lease = { safeUntilMs: 0, aliveAt: 0, revokedAtMs: NEVER, goneAtMs: NEVER, goneAt: NEVER }
    const send = async (method: 'grant' | 'keepAlive' | 'timeToLive'): Promise<void> => {
      const [sentAtMs, after] = [cluster.clock.now(), this.#newest]
      const answer = await this.#send(({ leases }, call) => leases[method](request, call))
      if (answer instanceof EtcdError) return
      const { header, ttl } = answer
      this.#leases.set(id, lease)
      this.#onRevision(header.revision, after)
      if (ttl === (method === 'timeToLive' ? -1 : 0)) return this.#onGone(id, header.revision)
      // The remaining time comes from the oracle, whose clock may jump.
      this.#onAlive(id, header.revision, sentAtMs, method === 'timeToLive' ? 0 : ttl)
      if (method === 'keepAlive') this.counts.renewals++
    }
    await send('grant')
    const isAlive = (): boolean => !this.isStopped && this.#leases.has(id) && lease.goneAt === NEVER
    while (isAlive() && random.below(3) > 0) {
      await this.sleep(oneOf(random, [0, request.ttl * 1_000]) + this.randomMs(500))
      await Promise.all(Array.from({ length: 1 + random.below(2) }, () => send('keepAlive')))
    }
    if (isAlive() && random.below(3) === 0) {
      lease.revokedAtMs = cluster.clock.now()
      const answer = await this.#send(({ leases }, call) => leases.revoke(request, call))
      if (!(answer instanceof EtcdError)) this.#onGone(id, answer.header.revision)
    }
    for (let polls = 0; isAlive() && polls < 10; polls++) {
      await this.sleep(2 * POLL_MS)
      await send('timeToLive')
    }
  }

  #onAlive(id: number, revision: Version, sentAtMs: number, ttl: number): void {
    const lease = this.#leases.get(id)!
    lease.aliveAt = Math.max(lease.aliveAt, revision)
    lease.safeUntilMs = Math.max(lease.safeUntilMs, sentAtMs + (ttl * 1_000) / this.#clockRateMax)
  }

  #onGone(id: number, revision: Version): void {
    const lease = this.#leases.get(id)!
    this.#onRevision(revision, 0)
    lease.goneAt = Math.min(lease.goneAt, revision)
    lease.goneAtMs = this.#seen[countWhile(this.#seen, (seen) => seen.revision < lease.goneAt)]!.atMs
  }

  /** Lists and then watches, as Kubernetes does. Only the model's own watch starts in the present. */
  async #follow(shape: WatchShape, records: WatchRecord[]): Promise<void> {
    if (shape !== EVERYTHING) await this.sleep(this.randomMs(8_000))
    for (let at = oneOf(this.random, this.#seen).revision; ; at = 0) {
      const record = await this.#list(shape, at)
      records.push(record)
      while ((await this.#stream(record)) !== 'compacted') if (record.through >= this.#lastRevision) return
      this.counts.compactions++
    }
  }

  async #list(shape: WatchShape, at: Version): Promise<WatchRecord> {
    for (; ; at = 0) {
      const list = await this.#send(({ kv }, call) => kv.range(rangeRequest(shape, at), call))
      if (!(list instanceof EtcdError)) {
        const since = at || list.header.revision
        return { listed: list.kvs.map(entryOf), since, through: since, changes: [], ...shape }
      }
      await this.sleep(POLL_MS)
    }
  }

  /** Continues a watch on one gateway for a while, as a reader that often stalls. */
  async #stream(record: WatchRecord): Promise<'compacted' | 'failed' | undefined> {
    const { random } = this
    await this.sleep(this.randomMs(500))
    const machine = this.pickGateway()
    if (machine === undefined) return 'failed'
    const node = machine.node!
    let end: 'compacted' | 'failed' | undefined
    const send = (response: WatchResponse): boolean => {
      if (response.compactRevision > 0) end = 'compacted'
      else this.#onMessage(record, response)
      return random.below(4) > 0
    }
    const fail = (error: unknown): void => {
      end = 'failed'
      this.#translate(error)
    }
    const stream = this.#gateways.of(machine).watch({ send, fail }, { login: undefined }, !this.isStopped)
    const filters = record.only ? [record.only === 'puts' ? WatchFilter.NODELETE : WatchFilter.NOPUT] : []
    const options = { startRevision: record.through + 1, prevKv: record.prevKv, filters, progressNotify: true }
    void stream.receive(watchRequest(record, options))
    // The final check must outlast the wait for a replica that never returns.
    while (end === undefined && machine.runs(node) && (this.isStopped || random.below(30) > 0)) {
      if (record.through >= this.#lastRevision) break
      stream.onDrain()
      if (random.below(8) === 0) void stream.receive({ progressRequest: {} })
      await this.sleep(POLL_MS)
    }
    stream.close()
    return end
  }

  #onMessage(record: WatchRecord, { header, events, canceled, cancelReason }: WatchResponse): void {
    if (canceled) this.violations.push(`a watch was canceled: ${cancelReason}`)
    for (const { kv, prevKv } of events) {
      const entry = entryOf(kv)
      if (kv.modRevision <= record.through || kv.modRevision > header.revision) {
        this.violations.push(`an event at ${kv.modRevision} came between ${record.through} and ${header.revision}`)
      }
      record.changes.push({ entry, previous: prevKv && entryOf(prevKv) })
      if (record === this.#logs.at(-1)) this.#modRevisions.set(entry.key, entry.version && entry.modRevision)
    }
    this.counts.events += events.length
    this.#onRevision(header.revision, record.through)
    record.through = header.revision
  }

  get #newest(): Version {
    return this.#seen.at(-1)!.revision
  }

  #onRevision(revision: Version, after: Version): void {
    if (revision < after) this.violations.push(`the revision fell from ${after} to ${revision}`)
    if (revision > this.#newest) this.#seen.push({ revision, atMs: this.cluster.clock.now() })
  }

  async #send<T>(
    act: (gateway: EtcdGateway, call: Call, machine: SimulatedNode) => Promise<T>,
  ): Promise<T | EtcdError> {
    const machine = this.pickGateway()
    if (machine === undefined) return etcdError('tooManyRequests')
    return new Promise((resolve) => {
      const end = this.watchGateway<T | EtcdError>(machine, etcdError('stopped'), resolve)
      // The values are tiny, so calls wait for memory only if a slow reader holds it.
      if (!this.isStopped && this.random.below(8) === 0) {
        const unread = etcdBudgetOf(this.#gateways.budgetOf(machine)).answers.open(undefined)
        unread.charge(Math.max(0, Math.floor((unread.pool.bytesMax * 2) / 3) - unread.pool.bytes))
        machine.process.after(POLL_MS / 2, () => unread.close())
      }
      this.#gateways
        .call(machine, oneOf(this.random, [300, 2_000]), (gateway, call) => act(gateway, call, machine))
        .then(end, (error) => end(this.#translate(error)))
    })
  }

  #translate(error: unknown): EtcdError {
    const translated = toEtcdError(error)
    const expected: Status[] = [Status.UNAVAILABLE, Status.NOT_FOUND, Status.RESOURCE_EXHAUSTED, Status.OUT_OF_RANGE]
    if (!expected.includes(translated.code)) this.violations.push(`an etcd call failed: ${(error as Error).stack}`)
    return translated
  }
}
