import { hasCode, ignoreMismatch, type Key, unpooledCopy, type Version } from '@cordillera/base'
import { ETCD_SPAN, type Fence, type KeySpan, type Mutation, spanContains } from '@cordillera/ranges'
import type { Call, CountBytes } from '../call.js'
import { EtcdError, etcdError, Status, toEtcdError } from '../errors.js'
import type { EtcdBackend } from '../etcd-backend.js'
import {
  type CompactionRequest,
  type DeleteRangeRequest,
  type DeleteRangeResponse,
  type KeyRange,
  type PutRequest,
  type PutResponse,
  type RangeRequest,
  type RangeResponse,
  type Response,
  type ResponseOp,
  SortTarget,
  type TxnRequest,
  type TxnResponse,
} from '../messages.js'
import { boundsAt, type RevisionRetention, snapshotFor } from '../revision-retention.js'
import { attachedRow, leaseRow, spanOf, storedKey, toKeyValue } from '../rows.js'
import { bytesOf, CONCURRENT_READS, readEach } from './call-memory.js'
import { checkRange, checkTxn } from './check-request.js'
import { takesLock, tryDirectWrite } from './direct-write.js'
import { EtcdTxnAttempt, type EtcdTxnAttemptDeps, type ReadSet } from './etcd-txn-attempt.js'
import { KeyCountCache } from './key-count-cache.js'
import { type ListResponse, measureList, type SnapshotRangeSource } from './large-list.js'
import { type RangeSource, readRange } from './read-range.js'

interface LockGuess {
  readonly lease: bigint
  readonly gets: ReadSet
  readonly readAtMs: number
}

/**
 * etcd's KV service. Each call takes effect at the revision in its header. After an error that
 * translates to UNAVAILABLE or INTERNAL, the outcome is unknown. After others, nothing was written.
 */
export class KvService {
  readonly #backend: EtcdBackend
  readonly #retention: RevisionRetention
  readonly #counter: KeyCountCache
  /** The locks that were taken through this gateway. They are guesses, which each commit checks. */
  readonly #locks = new Map<Key, LockGuess>()

  constructor(backend: EtcdBackend, retention: RevisionRetention) {
    this.#backend = backend
    this.#retention = retention
    this.#counter = new KeyCountCache(backend.router)
  }

  /** A `serializable` read is linearizable too. */
  async range(request: RangeRequest, call: Call): Promise<ListResponse> {
    checkRange(request, call)
    const read = await call.withMemory((count) =>
      this.#backend.admit([keyOrSpanOf(request)], 'snapshot', call.deadlineMs, () => this.#range(request, call, count)),
    )
    if (!('reader' in read)) return read
    const measured = call.withMemory((count) => measureList(request, read, call, count))
    measured.catch(read.close)
    return measured
  }

  /** Gives up on a large list, and returns a source that holds its revision. */
  async #range(request: RangeRequest, call: Call, count: CountBytes): Promise<RangeResponse | SnapshotRangeSource> {
    const { deadlineMs, listBytesMax = Number.POSITIVE_INFINITY } = call
    if (!this.#retention.hasBegun) await this.#retention.begin(deadlineMs)
    return this.#backend.read(0, deadlineMs, async (now) => {
      const at = request.revision > 0 ? snapshotFor(request.revision, await boundsAt(now)) : now.at
      const source = this.#sourceAt(at, call)
      const hasPages = request.rangeEnd.length > 0 && request.sortTarget === SortTarget.KEY
      let held = 0
      const countIfSmall = (bytes: number): void => {
        if (hasPages && held + bytes > listBytesMax) throw TOO_LARGE
        held += bytes
        count(bytes)
      }
      try {
        return await readRange(request, source, countIfSmall, now.at)
      } catch (error) {
        if (error !== TOO_LARGE) throw error
        count(-held)
        await this.#backend.open(at, deadlineMs)
        return { ...source, revision: now.at, close: () => this.#backend.close(at) }
      }
    })
  }

  async put(request: PutRequest, call: Call): Promise<PutResponse> {
    const { responses } = await this.txn({ compare: [], success: [{ requestPut: request }], failure: [] }, call)
    return responses[0]!.responsePut!
  }

  async deleteRange(request: DeleteRangeRequest, call: Call): Promise<DeleteRangeResponse> {
    const { responses } = await this.txn({ compare: [], success: [{ requestDeleteRange: request }], failure: [] }, call)
    return responses[0]!.responseDeleteRange!
  }

  async txn(request: TxnRequest, call: Call): Promise<TxnResponse> {
    checkTxn(request, call)
    const kind = request.success.some((op) => op.requestPut ?? op.requestDeleteRange) ? 'write' : 'snapshot'
    const keys = keysOf(request)
    // Only reads before the commit use `count`, so running again for memory writes nothing twice.
    const outcome = await call.withMemory((count) =>
      this.#backend.admit(keys, kind, call.deadlineMs, () => this.#txn(request, call, count, keys.length)),
    )
    return typeof outcome === 'function' ? call.withMemory(outcome).catch(failAfterCommit) : outcome
  }

  async #txn(request: TxnRequest, call: Call, count: CountBytes, keyCount: number): Promise<Outcome> {
    if (!this.#retention.hasBegun) await this.#retention.begin(call.deadlineMs)
    const mutations = tryDirectWrite(request, 0n)
    const outcome = await (mutations ? this.#tryDirect(request, mutations, call) : this.#tryUnlock(request, call))
    if (outcome !== undefined) return outcome
    const onSnapshot = this.#backend.router.admission.expectParts(Math.min(keyCount, CONCURRENT_READS))
    return this.#transact(request, call, count, onSnapshot).finally(onSnapshot)
  }

  async #tryDirect(request: TxnRequest, mutations: readonly Mutation[], call: Call): Promise<Outcome | undefined> {
    const revision = await this.#write(mutations, call).catch(ignoreMismatch)
    if (revision === undefined) return undefined
    const header = { revision }
    const respond = (responses: ResponseOp[]): TxnResponse => ({ header, succeeded: true, responses })
    return request.success.some((op) => op.requestPut!.prevKv)
      ? (count) => this.#readPrevious(request, revision, call, count).then(respond)
      : respond(Array<ResponseOp>(request.success.length).fill({ responsePut: { header } }))
  }

  /** Deletes a known lock without a read. Its row in the index proves that it still has the lease. */
  async #tryUnlock({ compare, success }: TxnRequest, call: Call): Promise<Outcome | undefined> {
    const request = compare.length === 0 && success.length === 1 && success[0]!.requestDeleteRange
    if (!request || request.prevKv || request.rangeEnd.length > 0) return undefined
    const key = storedKey(request.key)
    const lock = this.#locks.get(key)
    if (lock === undefined) return undefined
    const deleteRow = (row: Key): Mutation => ({ kind: 'delete', key: row, guard: { ifPresent: true } })
    const revision = await this.#write([key, attachedRow(lock.lease, key)].map(deleteRow), call).catch(ignoreMismatch)
    if (revision === undefined) {
      this.#locks.delete(key)
      return undefined
    }
    const header = { revision }
    return { header, succeeded: true, responses: [{ responseDeleteRange: { header, deleted: 1, prevKvs: [] } }] }
  }

  /**
   * Needs a grant to write all keys. With `physical`, it waits until this gateway has released the
   * old revisions. The stores reclaim their space in the background either way.
   */
  async compact({ revision, physical }: CompactionRequest, { login, deadlineMs }: Call): Promise<Response> {
    login?.requireAccess('write', ETCD_SPAN.start, ETCD_SPAN.end)
    await this.#retention.begin(deadlineMs)
    const header = { revision: await this.#retention.compact(revision, deadlineMs) }
    if (physical) await this.#retention.advance(deadlineMs).catch(failAfterCommit)
    return { header }
  }

  /** Plans with the newest values, which saves a timestamp. Returns undefined if it wrote nothing. */
  async #tryWithoutSnapshot(request: TxnRequest, call: Call, deps: Omit<EtcdTxnAttemptDeps, 'view'>) {
    // No guard can protect a scan. Other refusals may come from reads of different states.
    const view = { ...deps.sourceAt(0).reader, scan: () => Promise.reject(etcdError('timeout')) }
    const put = takesLock(request) ? request.success[0]!.requestPut : undefined
    const lock = put && this.#takeGuess(put)
    const attempt = new EtcdTxnAttempt({ view, ...deps }, lock?.gets)
    const writes = await attempt.plan(request).catch((e) => (e instanceof EtcdError ? [] : Promise.reject(e)))
    if (writes.length === 0) return undefined
    // Puts that keep their lease leave the index alone, so they need not conflict with other puts.
    const keepsLease = writes.length === request.success.length && request.compare.length === 0
    const direct = keepsLease && tryDirectWrite(request, request.success[0]!.requestPut?.lease ?? 0n)
    if (direct) return this.#tryDirect(request, direct, call)
    const mutations = await attempt.guard(writes)
    // Across ranges, a check locks its row. All puts with one lease would take turns.
    const { stepSender } = this.#backend.router.transactions
    if (mutations.some(({ kind }) => kind === 'check') && !stepSender.isInOneRange(mutations)) return undefined
    const written = this.#write(mutations, call, attempt.fence)
    const revision = await written.catch((error) => (hasCode(error, 'LOCK_LOST') ? undefined : ignoreMismatch(error)))
    if (lock && revision !== undefined) this.#keepGuess(put, lock)
    return revision === undefined ? undefined : (count: CountBytes) => attempt.respond(revision, count)
  }

  /** Copies the values, because each is a view of a reply or of a memtable. */
  #keepGuess({ key }: PutRequest, guess: LockGuess): void {
    for (const [row, read] of guess.gets) {
      const copied = read.then((found) => found && { ...found, value: unpooledCopy(found.value) })
      guess.gets.set(row, copied)
    }
    this.#locks.set(storedKey(key), guess)
  }

  /** Only a commit puts the guess back, so a wrong one fails once. */
  #takeGuess({ key, lease }: PutRequest): LockGuess {
    const [last, nowMs] = [this.#locks.get(storedKey(key)), this.#backend.clock.now()]
    if (!this.#locks.delete(storedKey(key)) && this.#locks.size >= LOCKS.max) this.#locks.clear()
    const isFresh = last?.lease === lease && nowMs - last.readAtMs < LOCKS.freshMs
    return isFresh ? last : { lease, gets: new Map(), readAtMs: nowMs }
  }

  #write(mutations: readonly Mutation[], { login, deadlineMs }: Call, fence?: Fence): Promise<Version> {
    for (const { kind, key } of mutations) if (spanContains(ETCD_SPAN, key)) login?.auditWrite(kind, key)
    const first = mutations[0]!
    return mutations.length === 1 && first.kind === 'put'
      ? this.#backend.write(first.key, first.value, deadlineMs, first.guard)
      : this.#backend.router.transactions.write(mutations, deadlineMs, undefined, fence)
  }

  #readPrevious({ success }: TxnRequest, revision: Version, call: Call, count: CountBytes): Promise<ResponseOp[]> {
    const before = this.#backend.readerAt(revision - 1, call.deadlineMs)
    return readEach(success, async ({ requestPut }) => {
      const key = storedKey(requestPut!.key)
      const found = requestPut!.prevKv ? await before.get(key) : undefined
      const prevKv = found && toKeyValue(key, found)
      if (prevKv !== undefined) count(bytesOf([prevKv]))
      return { responsePut: { header: { revision }, prevKv } }
    })
  }

  async #transact(request: TxnRequest, call: Call, count: CountBytes, onSnapshot: () => void): Promise<Outcome> {
    const { login, deadlineMs } = call
    const sourceAt = (at: Version): RangeSource => this.#sourceAt(at, call)
    let attemptBytes = 0
    const countBytes = (bytes: number): void => {
      attemptBytes += bytes
      count(bytes)
    }
    // A direct write that has failed suggests a false comparison, which needs a snapshot.
    const isPromising = request.success.some((op) => !op.requestRange) && !tryDirectWrite(request, 0n)
    const outcome = isPromising && (await this.#tryWithoutSnapshot(request, call, { login, sourceAt, countBytes }))
    if (outcome) return outcome
    const { result, revision } = await this.#backend.transact(deadlineMs, async (view, limits) => {
      onSnapshot()
      countBytes(-attemptBytes)
      const attempt = new EtcdTxnAttempt({ login, view, sourceAt, countBytes })
      const writes = await attempt.plan(request)
      if (writes.length === 0) return attempt.respond(view.at, countBytes)
      view.writeAll(writes)
      limits.fence = attempt.fence
      for (const [key, value] of writes) {
        if (spanContains(ETCD_SPAN, key)) login?.auditWrite(value === undefined ? 'delete' : 'put', key)
      }
      return attempt
    })
    if (!(result instanceof EtcdTxnAttempt)) return result
    return (count) => result.respond(revision, count)
  }

  #sourceAt(at: Version, call: Call): RangeSource {
    const deadlineMs = (): number => call.pageDeadlineMs?.() ?? call.deadlineMs
    return {
      reader: this.#backend.readerAt(at, call.deadlineMs, deadlineMs),
      count: (span, reverse) => this.#counter.count(span, at, reverse, deadlineMs),
    }
  }
}

/** After `freshMs`, the rows of a lock are read again, because its lease may have been renewed. */
const LOCKS = { max: 1_024, freshMs: 1_000 }
const TOO_LARGE = new Error('the list is too large to hold')

/** A function reads the response of a committed write. It waits for memory outside the admission. */
type Outcome = TxnResponse | ((count: CountBytes) => Promise<TxnResponse>)

/** Covers both branches, because either may run. */
function keysOf({ compare, success, failure }: TxnRequest): (Key | KeySpan)[] {
  const keys = compare.map(keyOrSpanOf)
  for (const { requestPut, requestRange, requestDeleteRange, requestTxn } of success.concat(failure)) {
    if (requestTxn) keys.push(...keysOf(requestTxn))
    else keys.push(requestPut ? storedKey(requestPut.key) : keyOrSpanOf((requestRange ?? requestDeleteRange)!))
    if (requestPut?.lease) keys.push(leaseRow(requestPut.lease))
  }
  return keys
}

function keyOrSpanOf(range: KeyRange): Key | KeySpan {
  return range.rangeEnd.length === 0 ? storedKey(range.key) : spanOf(range)
}

/** The original error would tell the client that nothing was written. */
function failAfterCommit(error: unknown): never {
  throw toEtcdError(error).code === Status.INTERNAL ? error : etcdError('timeout', error)
}
