import { Buffer } from 'node:buffer'
import type { CordilleraError, Key, Version } from '@cordillera/base'
import { keyAtFraction, type ScanResult, type VersionedValue } from '@cordillera/ranges'
import { oneOf } from '@cordillera/simulator'
import { checkLinearizable } from '../checkers/linearizability.js'
import type { Operation } from '../checkers/operation.js'
import { checkPage, isCovered } from '../checkers/scan-page.js'
import type { SimulatedCluster } from '../simulated-cluster.js'
import type { OptionsOf } from './read-options.js'
import { FULL_SCAN, PREFIX, seenOf, type VersionedText } from './requests.js'
import { type Caller, type Machine, machineOf, Workload } from './workload.js'

type OperationKind = Operation['kind'] | 'put-if'

interface Pending {
  readonly kind: OperationKind
  readonly key: string
  readonly value: string | null
  readonly condition: VersionedText | undefined
  readonly staleMs: number
  readonly invokedAt: number
}

/** Replicas measure staleness with their own clocks, which the fault `drift` slows down. */
const CLOCK_RATE_MIN = 0.8
const NOTHING: VersionedText = { version: 0, value: null }

/** `seen` holds the version that was read or written, or that made a condition fail. */
interface End {
  readonly outcome: string
  readonly seen: VersionedText
}

/**
 * Runs puts, conditional puts, deletes, gets and scans through nodes and clients, and checks that
 * the history is linearizable. A write has an unknown outcome after OUTCOME_UNKNOWN or the death of
 * its gateway. Other failed writes are left out of the history, so their values must never be read.
 */
export class RegisterWorkload extends Workload {
  readonly history: Operation[] = []
  readonly acknowledged: { readonly key: Key; readonly version: Version }[] = []
  /** Number of operations with a definite answer. */
  operations = 0
  readonly #options: OptionsOf<'workload'>
  readonly #keys: readonly string[]
  readonly #lastSeen = new Map<string, VersionedText>()
  readonly #valueOf = new Map<Version, string>()
  /** Failed conditional writes, with the version that each one found. */
  readonly #mismatches: { client: number; pending: Pending; version: Version; returnedAt: number }[] = []
  #clients = 0
  #values = 0
  #scans = 0

  constructor(cluster: SimulatedCluster, options: OptionsOf<'workload'>) {
    super(cluster)
    this.#options = options
    this.#keys = Array.from({ length: options.keys }, (_, i) => keyAtFraction(i / options.keys))
  }

  start(): void {
    for (let i = 0; i < this.#options.clients; i++) this.#think(++this.#clients)
  }

  /** Runs and records one extra operation. Resolves with `ok`, `down`, `lost` or an error code. */
  operate(machine: Machine, kind: OperationKind, key: string, timeoutMs: number): Promise<string> {
    return new Promise((resolve) => this.#invoke(++this.#clients, machine, { kind, key, timeoutMs }, resolve))
  }

  /** Tries to overwrite every key through one node. */
  async writeAll(timeoutMs: number): Promise<void> {
    const machine = this.pickGateway()
    if (machine !== undefined) await Promise.all(this.#keys.map((key) => this.operate(machine, 'put', key, timeoutMs)))
  }

  /** Starts a scan. Half of the time it also gets each key, which may find a new leader first. */
  readAll(client: Caller, timeoutMs: number): void {
    const machine = machineOf(client)
    this.#scan(++this.#clients, machine, timeoutMs, () => {})
    if (this.random.below(2) === 0) for (const key of this.#keys) void this.operate(machine, 'get', key, timeoutMs)
  }

  #think(client: number): void {
    this.cluster.clock.after(this.randomMs(this.#options.thinkMsMax), () => this.#act(client))
  }

  #act(client: number): void {
    if (this.isStopped) return
    const random = this.random
    const machine = this.pickGatewayOrClient()
    if (machine === undefined) {
      this.#think(client)
      return
    }
    const timeoutMs = 20 + random.below(this.#options.timeoutMsMax)
    // A failed operation may still be in flight, so the client continues under a new id.
    const onEnd = (outcome: string): void => this.#think(outcome === 'ok' ? client : ++this.#clients)
    if (random.below(12) === 0) {
      this.#scan(client, machine, timeoutMs, onEnd)
      return
    }
    const kinds = ['put', 'put', 'put-if', 'put-if', 'delete', 'get', 'get', 'get', 'get', 'get'] as const
    const kind = oneOf(random, kinds)
    const isHot = random.below(1_000) < this.#options.hotFraction * 1_000
    const key = this.#keys[isHot ? 0 : random.below(this.#keys.length)]!
    const { staleMsMax } = this.#options
    if (kind === 'get' && staleMsMax !== undefined && random.below(2) === 0) {
      this.#invoke(++this.#clients, machine, { kind, key, timeoutMs, staleMs: 1 + random.below(staleMsMax) }, onEnd)
    } else this.#invoke(client, machine, { kind, key, timeoutMs }, onEnd)
  }

  #invoke(
    client: number,
    machine: Machine,
    operation: {
      readonly kind: OperationKind
      readonly key: string
      readonly timeoutMs: number
      readonly staleMs?: number
    },
    onEnd: (outcome: string) => void,
  ): void {
    const { node } = machine
    if (node === undefined) {
      onEnd('down')
      return
    }
    const { kind, key, timeoutMs, staleMs = 0 } = operation
    const { clock } = this.cluster
    const pending: Pending = {
      kind,
      key,
      value: kind === 'put' || kind === 'put-if' ? this.#nextValue() : null,
      condition: kind === 'put-if' ? (this.#lastSeen.get(key) ?? NOTHING) : undefined,
      staleMs,
      // A stale read must look like a linearizable read that began earlier.
      invokedAt: this.historyTime() - staleMs / CLOCK_RATE_MIN,
    }
    this.busy++
    const end = this.watchGateway<End>(machine, { outcome: 'lost', seen: NOTHING }, (result) => {
      this.busy--
      this.#record(client, pending, result)
      onEnd(result.outcome)
    })
    send(node, pending, clock.now() + timeoutMs, end)
  }

  /** Scans one page and records it as a get of every key that the page covers. */
  #scan(client: number, machine: Machine, timeoutMs: number, onEnd: (outcome: string) => void): void {
    const node = machine.node!
    const invokedAt = this.historyTime()
    const scan = this.#scans++
    const plan = { ...FULL_SCAN, reverse: scan % 2 === 1, limit: scan % 3 === 2 ? 1 + (scan % 7) : 1_000 }
    this.busy++
    const end = this.watchGateway<ScanResult | CordilleraError | undefined>(machine, undefined, (page) => {
      this.busy--
      const outcome = page === undefined ? 'lost' : page instanceof Error ? page.code : 'ok'
      if (outcome === 'ok') this.operations++
      const returnedAt = this.historyTime()
      if (page !== undefined && !(page instanceof Error)) {
        const fault = checkPage(plan, page)
        if (fault !== undefined) this.violations.push(`a page at ${page.at} ${fault}`)
        const values = new Map(page.entries.map(({ key, value }) => [key, Buffer.from(value).toString()]))
        for (const key of this.#keys.filter((one) => isCovered(plan, page, PREFIX + one))) {
          const value = values.get(PREFIX + key) ?? null
          this.history.push({ client, key, kind: 'get', value, expected: undefined, invokedAt, returnedAt })
        }
      }
      this.cluster.trace.noteText(`${this.cluster.clock.now()} ${client} scan ${outcome}`)
      onEnd(outcome)
    })
    node.router.scan(plan, this.cluster.clock.now() + timeoutMs).then(end, end)
  }

  #record(client: number, pending: Pending, { outcome, seen }: End): void {
    const { kind, key, invokedAt, condition } = pending
    const { version } = seen
    this.cluster.trace.noteText(
      `${this.cluster.clock.now()} ${client} ${kind} ${key} ${outcome} ${version} ${seen.value}`,
    )
    if (outcome === 'ok' || outcome === 'VERSION_MISMATCH') this.operations++
    const returnedAt = this.historyTime()
    if (outcome === 'VERSION_MISMATCH') {
      this.#mismatches.push({ client, pending, version, returnedAt })
      return
    }
    const value = kind === 'get' ? seen.value : pending.value
    const operation = { client, key, kind: kind === 'put-if' ? 'put' : kind, value, invokedAt } as const
    const expected = condition?.value
    if (outcome === 'ok') {
      if (kind !== 'get') this.acknowledged.push({ key: PREFIX + key, version })
      if (version !== 0 && value !== null) this.#valueOf.set(version, value)
      this.#lastSeen.set(key, value === null ? NOTHING : { version, value })
      this.history.push({ ...operation, expected, returnedAt })
    } else if (kind !== 'get' && (outcome === 'lost' || outcome === 'OUTCOME_UNKNOWN')) {
      this.history.push({ ...operation, expected, returnedAt: Number.POSITIVE_INFINITY })
    }
  }

  /** Call once the clients are idle. A failed condition counts as a read of the version found. */
  check(): void {
    for (const { client, pending, version, returnedAt } of this.#mismatches.splice(0)) {
      const value = version === 0 ? null : this.#valueOf.get(version)
      const { key, invokedAt } = pending
      if (value !== undefined) this.history.push({ client, key, kind: 'get', value, invokedAt, returnedAt })
    }
    const verdict = checkLinearizable(this.history)
    if (!verdict.ok) this.violations.push(`not linearizable: key ${verdict.key}: ${verdict.detail}`)
  }

  /** Returns a unique value, occasionally a large one. */
  #nextValue(): string {
    const value = `v${++this.#values}`
    return this.random.below(20) === 0 ? value.padEnd(600, '.') : value
  }
}

function send(node: Caller, pending: Pending, deadlineMs: number, onEnd: (end: End) => void): void {
  const key: Key = PREFIX + pending.key
  const { router } = node
  const { value, condition } = pending
  const onWritten = (error: CordilleraError | undefined, version: Version): void => {
    const mismatched = error?.code === 'VERSION_MISMATCH' ? (error.details!.version as Version) : version
    onEnd({ outcome: error?.code ?? 'ok', seen: { version: mismatched, value } })
  }
  if (pending.kind === 'delete') router.delete(key, deadlineMs, onWritten)
  else if (pending.kind !== 'get') {
    const guard = condition && { ifVersion: condition.version }
    router.put(key, Buffer.from(value!), deadlineMs, onWritten, { guard })
  } else {
    const onRead = (error: CordilleraError | undefined, found: VersionedValue | undefined): void =>
      onEnd({ outcome: error?.code ?? 'ok', seen: seenOf(found) })
    if (pending.staleMs > 0) router.getStale(key, pending.staleMs, deadlineMs, onRead)
    else router.get(key, deadlineMs, onRead)
  }
}
