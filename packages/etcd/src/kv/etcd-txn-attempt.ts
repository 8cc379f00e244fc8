import { Buffer } from 'node:buffer'
import { assert, hasCode, type Key, keyAfter, NO_BYTES, type Version } from '@cordillera/base'
import {
  decodeEtcdValue,
  ETCD_SPAN,
  encodeEtcdValue,
  type Fence,
  type KeySpan,
  type Mutation,
  type ScanEntry,
  type VersionedValue,
} from '@cordillera/ranges'
import { TransactionView, type WriteBufferSnapshot } from '@cordillera/router'
import type { Caller, CountBytes } from '../call.js'
import { etcdError } from '../errors.js'
import { pagesOf, type SnapshotReader } from '../etcd-backend.js'
import { expiryOf, ttlOf } from '../lease/revocation.js'
import {
  type Compare,
  CompareResult,
  CompareTarget,
  type DeleteRangeRequest,
  type KeyRange,
  type KeyValue,
  type PutRequest,
  type RangeRequest,
  type RangeResponse,
  type ResponseOp,
  type TxnRequest,
  type TxnResponse,
} from '../messages.js'
import { boundsAt, snapshotFor } from '../revision-retention.js'
import {
  attachedRow,
  attachedRows,
  keyOfAttachedRow,
  leaseRow,
  renewedRow,
  spanOf,
  storedKey,
  toKeyValue,
} from '../rows.js'
import { bytesOf, ENTRY_OVERHEAD_BYTES, readEach } from './call-memory.js'
import { type RangeSource, readRange } from './read-range.js'

/** Undefined deletes the key. */
type Write = readonly [key: Key, value: Uint8Array | undefined]

/** An operation of a chosen branch. The attempt fills in its fields. */
type Step = { readonly writes: Write[]; response?: ResponseOp } & (
  | { readonly kind: 'range'; readonly request: RangeRequest; old?: RangeResponse }
  | { readonly kind: 'put'; readonly request: PutRequest; prevKv?: KeyValue | undefined }
  | { readonly kind: 'delete'; readonly request: DeleteRangeRequest; deleted: number; readonly prevKvs: KeyValue[] }
)

interface Branch {
  readonly kind: 'branch'
  readonly succeeded: boolean
  readonly children: readonly (Step | Branch)[]
}

/** The rows that an attempt has read. It may begin with guesses, because `guard` checks them all. */
export type ReadSet = Map<Key, Promise<VersionedValue | undefined>>

export interface EtcdTxnAttemptDeps extends Caller {
  /** Reads the transaction's snapshot. The commit fails if any of these reads has changed. */
  readonly view: SnapshotReader
  /** Reads that the commit does not validate. */
  sourceAt(at: Version): RangeSource
  readonly countBytes: CountBytes
}

/**
 * One attempt at a valid `Txn`: {@link plan} lists the writes, the caller commits them, and
 * {@link respond} runs the reads.
 *
 * The reads of a branch decide nothing, so they stay out of the read set. Otherwise all waiters for
 * a lock would conflict, because each reads the whole queue. They see the revision before the
 * commit, with the branch's earlier writes on top.
 */
export class EtcdTxnAttempt {
  /** The commit must be below this: the first expiry among the leases that get a new key. */
  fence: Fence | undefined
  readonly #deps: EtcdTxnAttemptDeps
  readonly #gets: ReadSet
  readonly #steps: Step[] = []
  readonly #deleted = new Set<Key>()
  readonly #checkedLeases = new Set<bigint>()
  #root!: Branch

  constructor(deps: EtcdTxnAttemptDeps, gets: ReadSet = new Map()) {
    this.#deps = deps
    this.#gets = gets
  }

  /** Returns the writes to keys and to the rows of their leases. Only `lease/ID` may occur twice. */
  async plan(request: TxnRequest): Promise<Write[]> {
    const put = request.success[0]?.requestPut
    // These reads share a round trip with the comparisons. If one fails, `#planPut` reports it.
    const early = put?.lease ? this.#readForPut(put).catch(() => {}) : undefined
    this.#root = await this.#choose(request).finally(() => early)
    const steps = this.#steps
    // No other step writes the key of a put, so only the deletes depend on their order.
    await readEach(
      steps.filter((step) => step.kind === 'put'),
      (step) => this.#planPut(step),
    )
    await readEach(
      steps.filter((step) => step.kind === 'range'),
      (step) => this.#readIfOld(step),
    )
    for (const step of steps) if (step.kind === 'delete') await this.#planDelete(step)
    const isUndone = (step: Step): boolean => step.kind === 'put' && this.#deleted.has(step.writes[0]![0])
    assert(!steps.some(isUndone), 'a valid Txn does not put a key that it deletes')
    return steps.flatMap(({ writes }) => writes)
  }

  /** For a view without a snapshot: the writes, on condition that no row has changed since its read. */
  async guard(writes: readonly Write[]): Promise<Mutation[]> {
    const all = new Map<Key, Mutation>()
    for (const [key, value] of writes) all.set(key, value ? { kind: 'put', key, value } : { kind: 'delete', key })
    for (const [key, found] of this.#gets)
      all.set(key, { kind: 'check', key, ...all.get(key), guard: { ifVersion: (await found)?.version ?? 0 } })
    return [...all.values()]
  }

  /** `revision` is that of the commit, or of the snapshot if there were no writes. Repeatable. */
  async respond(revision: Version, countBytes: CountBytes): Promise<TxnResponse> {
    const { view, sourceAt } = this.#deps
    const before = revision === view.at ? this.#cachedSource() : sourceAt(revision - 1)
    const { at, get, scan } = before.reader
    const overlay = new TransactionView({ at, isolation: 'snapshot', get, scan })
    let readsLeft = this.#steps.filter(({ kind }) => kind === 'range').length
    let hasWritten = false
    await readEach(this.#steps, async (step) => {
      hasWritten ||= step.writes.length > 0
      if (readsLeft > 0) overlay.writeAll(step.writes)
      const header = { revision: hasWritten ? revision : at }
      if (step.kind === 'put') step.response = { responsePut: { header, prevKv: step.prevKv } }
      else if (step.kind === 'delete') {
        step.response = { responseDeleteRange: { header, deleted: step.deleted, prevKvs: step.prevKvs } }
      } else {
        readsLeft--
        const source = hasWritten ? overlaySource(overlay, overlay.written, revision) : before
        const range = step.old ?? (await readRange(step.request, source, countBytes, header.revision))
        step.response = { responseRange: { ...range, header } }
      }
    })
    assert(hasWritten ? revision > view.at : revision === view.at, 'a Txn has a new revision exactly if it writes')
    return responseOf(this.#root, revision)
  }

  /** As in etcd, nested comparisons also see the state before the whole transaction. */
  async #choose({ compare, success, failure }: TxnRequest): Promise<Branch> {
    const succeeded = !(await readEach(compare, (comparison) => this.#holds(comparison))).includes(false)
    const children: (Step | Branch)[] = []
    const add = (step: Step): void => {
      children.push(step)
      this.#steps.push(step)
    }
    for (const op of succeeded ? success : failure) {
      if (op.requestTxn) children.push(await this.#choose(op.requestTxn))
      else if (op.requestPut) add({ kind: 'put', request: op.requestPut, writes: [] })
      else if (op.requestRange) add({ kind: 'range', request: op.requestRange, writes: [] })
      else add({ kind: 'delete', request: op.requestDeleteRange!, writes: [], deleted: 0, prevKvs: [] })
    }
    return { kind: 'branch', succeeded, children }
  }

  /** A comparison must hold for every key of its range. An absent key has no value to compare. */
  async #holds(compare: Compare): Promise<boolean> {
    let isEmpty = true
    for await (const entries of this.#pagesOf(compare)) {
      if (!entries.every((entry) => holdsFor(compare, toKeyValue(entry.key, entry)))) return false
      isEmpty = false
    }
    return !isEmpty || (compare.target !== CompareTarget.VALUE && holdsFor(compare, ABSENT))
  }

  /** A compacted revision must fail the transaction before it commits, and must not repeat it. */
  async #readIfOld(step: Step & { kind: 'range' }): Promise<void> {
    if (step.request.revision <= 0) return
    const { view, sourceAt, countBytes } = this.#deps
    const at = snapshotFor(step.request.revision, await boundsAt(sourceAt(view.at).reader))
    step.old = await readRange(step.request, sourceAt(at), countBytes, view.at).catch((error) => {
      throw hasCode(error, 'SNAPSHOT_EXPIRED') ? etcdError('compacted', error) : error
    })
  }

  async #planPut(step: Step & { kind: 'put' }): Promise<void> {
    const { request, writes } = step
    const key = storedKey(request.key)
    const [found, granted, renewed] = await this.#readForPut(request)
    if (found === undefined && (request.ignoreValue || request.ignoreLease)) throw etcdError('keyNotFound')
    if (granted === undefined && request.lease !== 0n) throw etcdError('leaseNotFound')
    const old = found === undefined ? ABSENT : toKeyValue(key, found)
    const { lease } = request.ignoreLease ? old : request
    const { value } = request.ignoreValue ? old : request
    writes.push([
      key,
      encodeEtcdValue({ createRevision: old.createRevision, writeCount: old.version + 1, lease, value }),
    ])
    if (request.prevKv && found !== undefined) step.prevKv = old
    if (lease === old.lease) return
    if (old.lease !== 0n) writes.push([attachedRow(old.lease, key), undefined])
    if (lease === 0n) return
    await this.#requireOwnLease(lease)
    writes.push([attachedRow(lease, key), NO_BYTES])
    // The reaper does not validate the index of an expired lease. See `tryRevoke`.
    const expiry = expiryOf(renewed?.version ?? 0, ttlOf(renewed))
    if (this.#deps.view.at >= expiry) writes.push([leaseRow(lease), granted!.value])
    else if (expiry <= (this.fence?.until ?? expiry)) this.fence = { until: expiry }
  }

  /** The renewal is not validated, because a later one only moves the expiry further away. */
  #readForPut({ key, lease }: PutRequest): Promise<(VersionedValue | undefined)[]> {
    const { reader } = this.#deps.sourceAt(this.#deps.view.at)
    const rows = lease === 0n ? [storedKey(key)] : [storedKey(key), leaseRow(lease), renewedRow(lease)]
    return readEach(rows, (row) => this.#get(row, row === rows[2] ? reader : undefined))
  }

  /** Revoking needs a grant for every attached key, so a stranger's key would block the owner. */
  async #requireOwnLease(lease: bigint): Promise<void> {
    const { login, view, sourceAt } = this.#deps
    if (!login || login.allows('write', ETCD_SPAN.start, ETCD_SPAN.end) || this.#checkedLeases.has(lease)) return
    this.#checkedLeases.add(lease)
    for await (const rows of pagesOf(sourceAt(view.at).reader, attachedRows(lease))) {
      for (const { key } of rows) login.requireAccess('write', keyOfAttachedRow(key))
    }
  }

  /** Deletes only keys that exist, because watches report every delete. */
  async #planDelete(step: Step & { kind: 'delete' }): Promise<void> {
    const { request, writes, prevKvs } = step
    for await (const page of this.#pagesOf(request)) {
      const entries = page.filter(({ key }) => !this.#deleted.has(key))
      const kvs = request.prevKv ? entries.map((entry) => toKeyValue(entry.key, entry)) : []
      this.#deps.countBytes(entries.reduce((bytes, { key }) => bytes + key.length + ENTRY_OVERHEAD_BYTES, bytesOf(kvs)))
      prevKvs.push(...kvs)
      step.deleted += entries.length
      for (const { key, value, version } of entries) {
        const { lease } = decodeEtcdValue(value, version)
        this.#deleted.add(key)
        writes.push([key, undefined])
        if (lease !== 0n) writes.push([attachedRow(lease, key), undefined])
      }
    }
  }

  async *#pagesOf(range: KeyRange): AsyncGenerator<readonly ScanEntry[]> {
    const span = spanOf(range)
    if (span.end !== keyAfter(span.start)) return yield* pagesOf(this.#deps.view, span)
    const found = await this.#get(span.start)
    if (found !== undefined) yield [{ key: span.start, version: found.version, value: found.value }]
  }

  /** Most transactions name one key several times. */
  #get(key: Key, reader = this.#deps.view): Promise<VersionedValue | undefined> {
    return this.#gets.getOrInsertComputed(key, () =>
      reader.get(key).then((found) => {
        this.#deps.countBytes(found?.value.length ?? 0)
        return found
      }),
    )
  }

  #cachedSource(): RangeSource {
    const { reader, count } = this.#deps.sourceAt(this.#deps.view.at)
    return { reader: { ...reader, get: (key) => this.#gets.get(key) ?? reader.get(key) }, count }
  }
}

const ABSENT: KeyValue = { key: NO_BYTES, createRevision: 0, modRevision: 0, version: 0, value: NO_BYTES, lease: 0n }

function holdsFor(compare: Compare, kv: KeyValue): boolean {
  const difference = differenceOf(kv, compare)
  if (compare.result === CompareResult.GREATER) return difference > 0
  if (compare.result === CompareResult.LESS) return difference < 0
  return (difference === 0) === (compare.result === CompareResult.EQUAL)
}

function differenceOf(kv: KeyValue, compare: Compare): number {
  switch (compare.target) {
    case CompareTarget.VERSION:
      return kv.version - (compare.version ?? 0)
    case CompareTarget.CREATE:
      return kv.createRevision - (compare.createRevision ?? 0)
    case CompareTarget.MOD:
      return kv.modRevision - (compare.modRevision ?? 0)
    case CompareTarget.LEASE:
      return Number(kv.lease - (compare.lease ?? 0n))
    default:
      return Buffer.compare(kv.value, compare.value ?? NO_BYTES)
  }
}

/** Shows the writes up to `written` as committed at `revision`. The overlay gives them version 0. */
function overlaySource(overlay: TransactionView, written: WriteBufferSnapshot, revision: Version): RangeSource {
  const stamp = <Entry extends VersionedValue>(entry: Entry): Entry =>
    entry.version === 0 ? { ...entry, version: revision } : entry
  const reader: SnapshotReader = {
    at: revision,
    get: (key) => overlay.get(key, written).then((found) => found && stamp(found)),
    scan: (plan) => overlay.scan(plan, written).then(({ entries, more }) => ({ entries: entries.map(stamp), more })),
  }
  const count = async (span: KeySpan): Promise<number> => {
    let keys = 0
    for await (const entries of pagesOf(reader, span, { values: false })) keys += entries.length
    return keys
  }
  return { reader, count }
}

function responseOf({ succeeded, children }: Branch, revision: Version): TxnResponse {
  const responses = children.map((child) =>
    child.kind === 'branch' ? { responseTxn: responseOf(child, revision) } : child.response!,
  )
  return { header: { revision }, succeeded, responses }
}
