import { CordilleraError, Deferred, type ErrorCode, hasCode, type Key, type Version } from '@cordillera/base'
import { holdsLock } from '../coordination/lock.js'
import { AbortError } from '../level/level-error.js'
import type { DatabaseStore } from '../store/database-store.js'
import type { OrderedCalls, UpdateTurn } from '../store/ordered-calls.js'
import type { LazyViewDeps } from '../transactions/lazy-view.js'
import type { UpdateCall, Updated } from './update-call.js'
import { type HookedView, type Outcome, UpdateRound } from './update-round.js'

/** The most calls in one round. Their functions run without a pause. */
const ROUND_CALLS_MAX = 1_000
/** After this many conditional writes in a row have lost, the next round is a transaction. */
const LOSSES_MAX = 3
/** Calls that were made within this time of each other share a deadline. */
const SAME_DEADLINE_MS = 100
/** A single call can cause these errors, for example through the operations that a hook adds. */
const ONE_CALLS_FAULT: readonly ErrorCode[] = ['BATCH_TOO_LARGE', 'VALUE_TOO_LARGE', 'PERMISSION_DENIED', 'BAD_REQUEST']

interface Waiting {
  readonly update: UpdateCall
  readonly result: Deferred<Updated>
  turn: UpdateTurn | undefined
  /** Set once the earlier calls on the key allow it to start. Its deadline counts from this time. */
  sinceMs: number | undefined
  hasEnded: boolean
}

interface Line {
  readonly store: DatabaseStore
  /** In call order, including the calls of the running round. */
  readonly waiting: Waiting[]
  running: { readonly round: UpdateRound; open: Set<Waiting> } | undefined
  isServed: boolean
  losses: number
  callsMax: number
  /** When a round last succeeded. That restarts the deadlines, so a line of any length gets through. */
  movedAtMs: number
}

/**
 * The calls of `update` on one database, in one line per key. A line runs one round at a time, and
 * each round takes all the calls that are waiting. So the busier a key is, the less a call costs.
 */
export class UpdateLines {
  readonly #calls: OrderedCalls
  readonly #views: LazyViewDeps<HookedView>
  readonly #lines = new Map<Key, Line>()

  constructor(calls: OrderedCalls, views: LazyViewDeps<HookedView>) {
    this.#calls = calls
    this.#views = views
  }

  add(store: DatabaseStore, update: UpdateCall): Promise<Updated> {
    const { storedKey: key, cancellation } = update
    const known = this.#lines.get(key)
    // The database may have been reopened since an aborted call has left its line behind.
    const line = known?.store === store ? known : newLine(store)
    this.#lines.set(key, line)
    const call: Waiting = { update, result: new Deferred(), turn: undefined, sinceMs: undefined, hasEnded: false }
    line.waiting.push(call)
    call.turn = this.#calls.beginUpdate(key, (sinceMs) => {
      call.sinceMs = sinceMs
      if (!line.isServed) void this.#serve(key, line)
    })
    cancellation?.onEnd((error) => {
      fail(call, error)
      if (line.running?.open.delete(call) && line.running.open.size === 0) line.running.round.abort()
    })
    return this.#calls.track(call.result.promise)
  }

  async #serve(key: Key, line: Line): Promise<void> {
    line.isServed = true
    // Lets the calls of one synchronous run share their first round.
    await undefined
    for (let calls = nextRound(line); calls.length > 0; calls = nextRound(line)) await this.#run(line, calls)
    line.isServed = false
    if (line.waiting.length === 0 && this.#lines.get(key) === line) this.#lines.delete(key)
  }

  async #run(line: Line, calls: Waiting[]): Promise<void> {
    const { store } = line
    const first = calls[0]!
    const { afterEarlierReads, noteProgress } = calls.at(-1)!.turn!
    const startOf = (call: Waiting): number => Math.max(call.sinceMs!, line.movedAtMs)
    const sinceMs = startOf(calls.findLast((call) => startOf(call) <= startOf(first) + SAME_DEADLINE_MS)!)
    const round = new UpdateRound(
      { store, sinceMs, afterEarlierReads, ...this.#views },
      calls.map(({ update }) => update),
    )
    // The holder of a lock must see the writes that its predecessor still has in flight.
    const needsTransaction = line.losses >= LOSSES_MAX || first.update.while !== undefined || holdsLock(store.source)
    line.running = { round, open: new Set(calls) }
    try {
      const version = await (needsTransaction ? round.runAsTransaction() : round.runConditionally())
      line.losses = 0
      line.callsMax = Math.min(2 * line.callsMax, ROUND_CALLS_MAX)
      line.movedAtMs = store.clock.now()
      noteProgress()
      for (const call of calls) settle(call, round.outcomes.get(call.update), version)
    } catch (error) {
      const isToBlame = judge(line, round, calls, error, (call) => startOf(call) <= sinceMs)
      for (const call of calls) if (isToBlame(call) && !call.update.cancellation?.isAborted) fail(call, error)
    } finally {
      line.running = undefined
    }
  }
}

function newLine(store: DatabaseStore): Line {
  const movedAtMs = Number.NEGATIVE_INFINITY
  return { store, waiting: [], running: undefined, isServed: false, losses: 0, callsMax: ROUND_CALLS_MAX, movedAtMs }
}

/**
 * Drops the calls that have ended from the front of the line, and returns those that may start. An
 * aborted call stays until it could have started, because later ones rely on its wait.
 */
function nextRound({ waiting, callsMax }: Line): Waiting[] {
  const calls: Waiting[] = []
  let ended = 0
  for (const call of waiting) {
    if (call.sinceMs === undefined || calls.length === callsMax) break
    if (!call.hasEnded) {
      if (calls.length > 0 && call.update.while !== calls[0]!.update.while) break
      calls.push(call)
    } else if (calls.length === 0) ended++
  }
  waiting.splice(0, ended)
  return calls
}

/** Returns a test for the calls that end with the round's error. The others join the next round. */
function judge(
  line: Line,
  round: UpdateRound,
  calls: readonly Waiting[],
  error: unknown,
  isOverdue: (call: Waiting) => boolean,
): (call: Waiting) => boolean {
  // A call that has written nothing may have seen a change that now has not happened.
  const isWriter = (call: Waiting): boolean =>
    !round.hasTriedToWrite || round.outcomes.get(call.update)?.kind === 'written'
  if (hasCode(error, 'OUTCOME_UNKNOWN')) return isWriter
  if (error instanceof AbortError) return () => false
  if (hasCode(error, 'UNAVAILABLE')) return isOverdue
  if (hasCode(error, 'VERSION_MISMATCH')) {
    line.losses++
    return () => false
  }
  const mayBeOneCallsFault = error instanceof CordilleraError && ONE_CALLS_FAULT.includes(error.code)
  if (!mayBeOneCallsFault || !round.hasTriedToWrite || calls.length === 1) return isWriter
  line.callsMax = Math.ceil(calls.length / 2)
  return () => false
}

function settle(call: Waiting, outcome: Outcome | undefined, version: Version | undefined): void {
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

function fail(call: Waiting, error: unknown): void {
  call.result.reject(error)
  end(call)
}

function end(call: Waiting): void {
  if (call.hasEnded) return
  call.hasEnded = true
  call.turn!.end()
}
