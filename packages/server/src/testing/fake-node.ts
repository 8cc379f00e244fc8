import { Buffer } from 'node:buffer'
import type { ClusterInfo, NodeInfo, RangeFilter, RangeInfo, RangeList } from '@cordillera/api'
import { type Overview, OverviewSchema } from '@cordillera/api'
import { CordilleraError, type Diagnosis, type Key, localDiagnosis, type Version } from '@cordillera/base'
import {
  addToCounter,
  type CallKeys,
  type CallKind,
  keyspacePrefix,
  type Mutation,
  recordKeysOf,
  type ScanPlan,
  type ScanResult,
  type VersionedValue,
  type WriteGuard,
} from '@cordillera/ranges'
import type { ServedNode, ServedRouter, WriteDone } from '../served-node.js'
import { FakePlacement } from './fake-placement.js'

type Outcome = Version | CordilleraError

interface Operation {
  readonly fingerprint: string
  readonly outcome: Outcome
}

/** An in-memory node with switches that make it fail or wait. */
export class FakeNode implements ServedNode {
  readonly data = new Map<Key, VersionedValue>()
  readonly deadlines: number[] = []
  readonly staleBounds: number[] = []
  readonly guards: (WriteGuard | undefined)[] = []
  readonly pages: ScanPlan[] = []
  /** Clear this map to expire all snapshots. */
  readonly snapshots = new Map<Version, ReadonlyMap<Key, VersionedValue>>()
  readonly filters: RangeFilter[] = []
  unready: string | undefined
  /** If set, all reads and writes fail with this error. */
  failure: CordilleraError | undefined
  /** While true, answers wait in {@link held}. */
  holding = false
  readonly held: (() => void)[] = []
  openWatch: ServedRouter['watch'] = () => ({ started: Promise.resolve(1), next: async () => undefined, close() {} })
  pagesMax = Number.POSITIVE_INFINITY
  expireAfterPages = Number.POSITIVE_INFINITY
  rangeList: RangeInfo[] = [range(1, '', '', '\x01'), range(2, 'default', '', '8'), range(3, 'default', '8', null)]
  upgrades = { status: noUpgrade, hold: noUpgrade, finalize: noUpgrade }
  readonly scatters: unknown[] = []
  isScattered = true
  readonly presplitter = {
    scatter: async (wanted: object) => {
      this.scatters.push(wanted)
      return this.isScattered
    },
  }
  placement = new FakePlacement(() => this.rangeList.map(({ rangeId }) => rangeId))
  #version = 0
  readonly #operations = new Map<string, Operation>()

  readonly access = { read: async () => ({ users: [], roles: [] }), change: async () => [] }
  readonly health: ServedNode['health'] = {
    diagnostics: { history: async () => '{}', metrics: async () => '{}', profile: async () => '{}' },
    requireNode: async (nodeId) => {
      if (nodeId > 2) throw new CordilleraError('NOT_FOUND', { detail: `there is no node ${nodeId}` })
    },
    explainContention: async () => [],
    setWeight: (nodeId) => this.health.requireNode(nodeId),
    rebalances: {
      check: async (): Promise<void> => {},
      status: async () => ({
        balanced: true,
        pause: null,
        bottleneck: null,
        ...NO_WORK,
        copies: [],
        bytesPerSecMax: 1 << 20,
        movesDone: 0,
        bytesDone: 0,
        percentDone: 100,
        stalledMs: 0,
      }),
      plan: async () => ({ feasible: true, ...NO_WORK }),
    },
    overview: async () => {
      const ranges = Object.fromEntries(
        Object.keys(OverviewSchema.properties.ranges.properties).map((name) => [name, []]),
      )
      return {
        at: '',
        nodeId: 1,
        refreshMs: 1_000,
        cluster: await this.cluster(),
        nodes: [],
        ranges,
      } as unknown as Overview
    },
    traffic: async () => ({ stepMs: 2_000, samples: [] }),
    heat: async () => {
      const columns = { timesMs: [10_000, 20_000], readsPerSec: [[1], null], writesPerSec: [[2], null] }
      return { stepMs: 10_000, rows: [''], continuedRows: [[], []], silent: [], restarted: [], ...columns }
    },
  }
  readonly operations = { spans: { compactStep: async () => null } }
  isOverloaded = (_keys: CallKeys, _kind: CallKind): boolean => false
  readonly load = { operationsWaiting: 0, operationsLeaderless: 0 }
  readonly router: ServedNode['router'] = {
    stats: this.load,
    admission: {
      tryAdmit: (keys, kind) => (this.isOverloaded(keys, kind) ? new CordilleraError('OVERLOADED') : undefined),
    },
    getMany: async (keys, deadlineMs, take) => {
      this.deadlines.push(deadlineMs)
      for (const [index, key] of keys.entries()) {
        const found = this.data.get(key)
        const failure = this.failure ?? (found && take(index, found))
        if (failure !== undefined) throw failure
      }
      return ++this.#version
    },
    put: (key, value, deadlineMs, done, { guard } = {}) => this.#write(key, value, deadlineMs, done, guard),
    delete: (key, deadlineMs, done, { guard } = {}) => this.#write(key, undefined, deadlineMs, done, guard),
    modify: (key, step, deadlineMs, done, { guard } = {}) => {
      const old = this.data.get(key)?.value
      if (step.step === 'touch') return this.#write(key, old, deadlineMs, done, { ifPresent: true, ...guard })
      const sum = Number(String(old ?? 0)) + step.by
      this.#write(key, Buffer.from(String(sum)), deadlineMs, (error) => done(error, sum), guard)
    },
    get: (key, deadlineMs, done) => {
      this.deadlines.push(deadlineMs)
      this.#answer(() => done(this.failure, this.failure === undefined ? this.data.get(key) : undefined))
    },
    getStale: (key, staleMs, deadlineMs, done) => {
      this.staleBounds.push(staleMs)
      this.router.get(key, deadlineMs, done)
    },
    scan: async (page, deadlineMs) => this.#scan(page, deadlineMs, ['']),
    transactions: {
      write: async (mutations, deadlineMs, idempotency) => {
        this.deadlines.push(deadlineMs)
        if (this.failure !== undefined) throw this.failure
        const outcome = this.#once(() => this.#runAll(mutations), idempotency?.(recordKeysOf(mutations).outcome))
        if (outcome instanceof Error) throw outcome
        return outcome
      },
    },
    count: async ({ prefixes = [''], ...span }, nextDeadlineMs) => {
      const all = { reverse: false, values: false, limit: Number.MAX_SAFE_INTEGER, bytesMax: Number.MAX_SAFE_INTEGER }
      return this.#scan({ ...span, ...all }, nextDeadlineMs(), prefixes).entries.length
    },
    watch: (plan) => this.openWatch(plan),
    scanMerged: async (page, deadlineMs) => this.#scan(page, deadlineMs, page.prefixes),
  }

  async cluster(): Promise<ClusterInfo> {
    const rangeCount = this.rangeList.length
    return {
      clusterId: 'c1',
      version: '0.1.0',
      nodeCount: 1,
      rangeCount,
      healthy: true,
      health: 'all is well',
      findings: [],
    }
  }

  async doctor(): Promise<Diagnosis> {
    return localDiagnosis(0, [])
  }

  async nodes(): Promise<NodeInfo[]> {
    return [node(1), node(2)]
  }

  async ranges({ from = '', limit = Number.POSITIVE_INFINITY, ...filter }: RangeFilter): Promise<RangeList> {
    this.filters.push(filter)
    const { key, rangeId } = filter
    if (rangeId !== undefined) return { ranges: this.rangeList.filter((one) => one.rangeId === rangeId) }
    const all = this.rangeList.filter((one) => prefixOf(one) + one.start >= from && (!key || holds(one, key)))
    const next = all[limit]
    return { ranges: all.slice(0, limit), next: next && prefixOf(next) + next.start }
  }

  metrics(): Record<string, number> {
    return { 'errors_total{code="A"}': 7 }
  }

  whyUnready(): string | undefined {
    return this.unready
  }

  #answer(callback: () => void): void {
    if (this.holding) this.held.push(callback)
    else queueMicrotask(callback)
  }

  #write(
    key: Key,
    value: Uint8Array | undefined,
    deadlineMs: number,
    done: WriteDone,
    guard: WriteGuard | undefined,
  ): void {
    this.deadlines.push(deadlineMs)
    this.guards.push(guard)
    this.#answer(() => {
      const outcome = this.failure ?? this.#once(() => this.#run(key, value, guard), guard?.idempotency)
      if (outcome instanceof Error) done(outcome, 0)
      else done(undefined, outcome)
    })
  }

  #once(run: () => Outcome, idempotency: Uint8Array | undefined): Outcome {
    if (idempotency === undefined) return run()
    const hex = Buffer.from(idempotency).toString('hex')
    const [id, fingerprint] = [hex.slice(0, 32), hex.slice(32)]
    const known = this.#operations.get(id)
    if (known !== undefined && known.fingerprint !== fingerprint) return new CordilleraError('IDEMPOTENCY_KEY_REUSED')
    const outcome = known?.outcome ?? run()
    this.#operations.set(id, { fingerprint, outcome })
    return outcome
  }

  #runAll(mutations: readonly Mutation[]): Outcome {
    for (const { key, guard } of mutations) {
      const version = this.data.get(key)?.version ?? 0
      const isMet = (guard?.ifVersion ?? version) === version
      if (!isMet) return new CordilleraError('VERSION_MISMATCH', { details: { version, storedKey: key } })
    }
    const version = ++this.#version
    const written = new Map<Key, VersionedValue | undefined>()
    for (const mutation of mutations) {
      const { key } = mutation
      if (mutation.kind === 'put') written.set(key, { version, value: mutation.value })
      else if (mutation.kind === 'delete') written.set(key, undefined)
      else if (mutation.kind === 'add') {
        const value = addToCounter((written.has(key) ? written : this.data).get(key), mutation)
        if (typeof value === 'string')
          return new CordilleraError(value === 'out-of-bounds' ? 'OUT_OF_BOUNDS' : 'NOT_AN_INTEGER', {
            details: { storedKey: key },
          })
        written.set(key, { version, value })
      }
    }
    for (const [key, entry] of written) {
      if (entry === undefined) this.data.delete(key)
      else this.data.set(key, entry)
    }
    return version
  }

  #run(key: Key, value: Uint8Array | undefined, guard: WriteGuard | undefined): Outcome {
    const version = this.data.get(key)?.version ?? 0
    const holds = (guard?.ifVersion ?? version) === version && !(guard?.ifPresent && version === 0)
    if (!holds) return new CordilleraError('VERSION_MISMATCH', { details: { version } })
    const written = ++this.#version
    if (value === undefined) this.data.delete(key)
    else this.data.set(key, { version: written, value })
    return written
  }

  #scan(page: ScanPlan, deadlineMs: number, prefixes: readonly Key[]): ScanResult {
    this.deadlines.push(deadlineMs)
    if (this.failure !== undefined) throw this.failure
    if (this.pagesMax-- <= 0) throw new CordilleraError('UNAVAILABLE', { detail: 'no leader' })
    const { start, end, reverse, limit, values, bytesMax } = page
    this.pages.push(page)
    const at = page.at === 0 ? ++this.#version : page.at
    if (page.at === 0) this.snapshots.set(at, new Map(this.data))
    if (this.expireAfterPages-- <= 0) this.snapshots.clear()
    const data = this.snapshots.get(at)
    if (data === undefined) throw new CordilleraError('SNAPSHOT_EXPIRED')
    const rest = (key: Key): Key => key.slice(prefixes[0]!.length)
    const keys = [...data.keys()]
      .filter((key) => prefixes.some((prefix) => key.startsWith(prefix)))
      .filter((key) => rest(key) >= start && (end === null || rest(key) < end))
      .sort((a, b) => (rest(a) < rest(b) ? -1 : 1))
    if (reverse) keys.reverse()
    const entries = []
    let bytes = 0
    for (const key of keys) {
      const { version, value, expiresAt } = data.get(key)!
      bytes += key.length + value.length
      if (entries.length >= limit || (entries.length > 0 && bytes > bytesMax)) return { entries, more: true, at }
      entries.push({ key, version, value: values ? value : new Uint8Array(), ...(expiresAt && { expiresAt }) })
    }
    return { entries, more: false, at }
  }
}

function node(nodeId: number): NodeInfo {
  return {
    nodeId,
    peerAddress: `127.0.0.1:710${nodeId}`,
    httpAddress: `127.0.0.1:707${nodeId}`,
    locality: '',
    weight: 1,
    state: 'live',
    replicas: 3,
    leaders: 1,
    bytes: 0,
    readsPerSec: 0.5,
    writesPerSec: 0,
    fsyncP50Ms: 0.2,
    fsyncP99Ms: 1.25,
  }
}

export function range(rangeId: number, keyspace: string, start: Key, end: Key | null): RangeInfo {
  return {
    rangeId,
    label: keyspace || 'system',
    keyspace,
    start,
    end,
    epoch: { version: 1, confVersion: 1 },
    leader: rangeId === 3 ? null : 1,
    term: 2,
    bytes: 0,
    readsPerSec: 0,
    writesPerSec: 0,
    replicas: [{ replicaId: rangeId * 10, nodeId: 1, type: 'voter', commitIndex: 5, appliedIndex: null, lag: null }],
  }
}

function prefixOf({ keyspace, hashed }: RangeInfo): Key {
  return keyspace === '' ? '' : keyspacePrefix(keyspace, hashed)
}

function holds(range: RangeInfo, key: Key): boolean {
  const prefix = prefixOf(range)
  return key >= prefix + range.start && (range.end === null || key < prefix + range.end)
}

async function noUpgrade() {
  return {
    protocol: 1,
    next: null,
    release: '0.1.0',
    finalizesAt: null,
    held: false,
    divergedRange: null,
    waitingFor: [],
    nodes: [],
    clients: [],
  }
}

const NO_WORK = {
  nodes: [],
  loadResources: [],
  moves: 0,
  bytes: 0,
  transfers: 0,
  durationMsMin: 0,
  isComplete: true,
  blockers: [],
}
