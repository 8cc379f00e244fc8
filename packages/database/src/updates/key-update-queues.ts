import { CordilleraError, Deferred, type ErrorCode, hasCode, type Key, type Version } from '@cordillera/base'
import type { CallSequencer, UpdateTurn } from '../calls/call-sequencer.js'
import { AbortError } from '../level-error.js'
import { holdsLock } from '../locks/lock.js'
import type { DatabaseStore } from '../store/database-store.js'
import type { TransactionProxyDeps } from '../transactions/lazy-transaction-proxy.js'
import { type HookedView, ReadModifyWriteRound, type UpdateOutcome } from './read-modify-write-round.js'
import type { UpdateCall, UpdateResult } from './update-call.js'

/** The most calls in one round. Their functions run without a pause. */
const ROUND_CALLS_MAX = 1_000
/** After this many conditional writes in a row have lost, the next round is a transaction. */
const LOSSES_MAX = 3
/** Calls that were made within this time of each other share a deadline. */
const SAME_DEADLINE_MS = 100
/** A single call can cause these errors, for example through the operations that a hook adds. */
const ONE_CALLS_FAULT: readonly ErrorCode[] = [
  'BATCH_TOO_LARGE',
  'VALUE_TOO_LARGE',
  'PERMISSION_DENIED',
  'BAD_REQUEST',
  'NOT_AN_INTEGER',
  'OUT_OF_BOUNDS',
  'UPGRADE_PENDING',
]

interface QueuedUpdate {
  readonly update: UpdateCall
  readonly result: Deferred<UpdateResult>
  turn: UpdateTurn | undefined
  /** Set once the earlier calls on the key allow it to start. Its deadline counts from this time. */
  sinceMs: number | undefined
  hasEnded: boolean
}

interface UpdateQueue {
  readonly store: DatabaseStore
  /** In call order, including the calls of the running round. */
  readonly waiting: QueuedUpdate[]
  running: { readonly round: ReadModifyWriteRound; open: Set<QueuedUpdate> } | undefined
  isServed: boolean
  losses: number
  callsMax: number
  /**
   * When a round last succeeded. That restarts the deadlines, so a queue of any length gets
   * through.
   */
  movedAtMs: number
}

/**
 * The calls of `update` on one database, in one queue per key. A queue runs one round at a time,
 * and each round takes the waiting calls, up to the first that reports its version. So the busier a
 * key is, the less a call costs.
 */
export class KeyUpdateQueues {
  readonly #calls: CallSequencer
  readonly #views: TransactionProxyDeps<HookedView>
  readonly #queues = new Map<Key, UpdateQueue>()

  constructor(calls: CallSequencer, views: TransactionProxyDeps<HookedView>) {
    this.#calls = calls
    this.#views = views
  }

  add(store: DatabaseStore, update: UpdateCall): Promise<UpdateResult> {
    const { storedKey: key, cancellation } = update
    const known = this.#queues.get(key)
    // The database may have been reopened since an aborted call has left its queue behind.
    const queue = known?.store === store ? known : newQueue(store)
    this.#queues.set(key, queue)
    const call: QueuedUpdate = { update, result: new Deferred(), turn: undefined, sinceMs: undefined, hasEnded: false }
    queue.waiting.push(call)
    call.turn = this.#calls.beginUpdate(key, (sinceMs) => {
      call.sinceMs = sinceMs
      if (!queue.isServed) void this.#serve(key, queue)
    })
    cancellation?.onEnd((error) => {
      fail(call, error)
      if (queue.running?.open.delete(call) && queue.running.open.size === 0) queue.running.round.abort()
    })
    return this.#calls.track(call.result.promise)
  }

  async #serve(key: Key, queue: UpdateQueue): Promise<void> {
    queue.isServed = true
    // Lets the calls of one synchronous run share their first round.
    await undefined
    for (let calls = nextRound(queue); calls.length > 0; calls = nextRound(queue)) await this.#run(queue, calls)
    queue.isServed = false
    if (queue.waiting.length === 0 && this.#queues.get(key) === queue) this.#queues.delete(key)
  }

  async #run(queue: UpdateQueue, calls: QueuedUpdate[]): Promise<void> {
    const { store } = queue
    const first = calls[0]!
    const { afterEarlierReads, noteProgress } = calls.at(-1)!.turn!
    const startOf = (call: QueuedUpdate): number => Math.max(call.sinceMs!, queue.movedAtMs)
    const sinceMs = startOf(calls.findLast((call) => startOf(call) <= startOf(first) + SAME_DEADLINE_MS)!)
    const round = new ReadModifyWriteRound(
      { store, sinceMs, afterEarlierReads, views: this.#views },
      calls.map(({ update }) => update),
    )
    // The holder of a lock must see the writes that its predecessor still has in flight.
    const needsTransaction = queue.losses >= LOSSES_MAX || first.update.while !== undefined || holdsLock(store.source)
    queue.running = { round, open: new Set(calls) }
    try {
      const version = await (needsTransaction ? round.runAsTransaction() : round.runConditionally())
      queue.losses = 0
      queue.callsMax = Math.min(2 * queue.callsMax, ROUND_CALLS_MAX)
      queue.movedAtMs = store.clock.now()
      noteProgress()
      for (const call of calls) settle(call, round.outcomes.get(call.update), version)
    } catch (error) {
      // Across ranges, a hook's addition can fail before the condition that it was computed under.
      if (!needsTransaction && hasCode(error, 'OUT_OF_BOUNDS')) {
        queue.losses = LOSSES_MAX
        return
      }
      const isToBlame = judge(queue, round, calls, error, (call) => startOf(call) <= sinceMs)
      for (const call of calls) if (isToBlame(call) && !call.update.cancellation?.isAborted) fail(call, error)
    } finally {
      queue.running = undefined
    }
  }
}

function newQueue(store: DatabaseStore): UpdateQueue {
  const movedAtMs = Number.NEGATIVE_INFINITY
  return { store, waiting: [], running: undefined, isServed: false, losses: 0, callsMax: ROUND_CALLS_MAX, movedAtMs }
}

/**
 * Drops the calls that have ended from the front of the queue, and returns those that may start. An
 * aborted call stays until it could have started, because later ones rely on its wait.
 */
function nextRound({ waiting, callsMax }: UpdateQueue): QueuedUpdate[] {
  const calls: QueuedUpdate[] = []
  let ended = 0
  for (const call of waiting) {
    if (call.sinceMs === undefined || calls.length === callsMax) break
    if (!call.hasEnded) {
      if (calls.length > 0 && call.update.while !== calls[0]!.update.while) break
      calls.push(call)
      // A round writes only its last result, so that is the one that its version names.
      if (call.update.reportsVersion) break
    } else if (calls.length === 0) ended++
  }
  waiting.splice(0, ended)
  return calls
}

/** Returns a test for the calls that end with the round's error. The others join the next round. */
function judge(
  queue: UpdateQueue,
  round: ReadModifyWriteRound,
  calls: readonly QueuedUpdate[],
  error: unknown,
  isOverdue: (call: QueuedUpdate) => boolean,
): (call: QueuedUpdate) => boolean {
  // A call that has written nothing may have seen a change that now has not happened.
  const isWriter = (call: QueuedUpdate): boolean =>
    !round.hasTriedToWrite || round.outcomes.get(call.update)?.kind === 'written'
  if (hasCode(error, 'OUTCOME_UNKNOWN')) return isWriter
  if (error instanceof AbortError) return () => false
  if (hasCode(error, 'UNAVAILABLE')) return isOverdue
  if (hasCode(error, 'VERSION_MISMATCH')) {
    queue.losses++
    return () => false
  }
  const mayBeOneCallsFault = error instanceof CordilleraError && ONE_CALLS_FAULT.includes(error.code)
  if (!mayBeOneCallsFault || !round.hasTriedToWrite || calls.length === 1) return isWriter
  queue.callsMax = Math.ceil(calls.length / 2)
  return () => false
}

function settle(call: QueuedUpdate, outcome: UpdateOutcome | undefined, version: Version | undefined): void {
  if (outcome === undefined) return
  try {
    if (outcome.kind === 'failed') throw outcome.error
    if (outcome.kind === 'written' && !call.hasEnded)
      for (const emit of outcome.events) call.update.context.runInAsyncScope(emit)
    call.result.resolve(outcome.kind === 'written' ? { value: outcome.value, version: version! } : { value: undefined })
    end(call)
  } catch (error) {
    fail(call, error)
  }
}

function fail(call: QueuedUpdate, error: unknown): void {
  call.result.reject(error)
  end(call)
}

function end(call: QueuedUpdate): void {
  if (call.hasEnded) return
  call.hasEnded = true
  call.turn!.end()
}
