import type { Cancellation, Clock, Key, Timer } from '@cordillera/base'
import { RESERVATION_MS_MAX } from '@cordillera/ranges'
import { CONFLICT_TIMEOUT_MS } from '../limits.js'

/** A transaction lines up for at most this many of its keys, so that a large one stays cheap. */
export const LINED_KEYS_MAX = 64
/**
 * How often a waiter may be passed before its free keys stay idle for it. In strict order, most
 * keys would lie idle.
 */
const PASSES_MAX = 64
/** A free key is offered to this many waiters, so that the cost does not grow with the line. */
const OFFERS_MAX = 64
/** The longest that a function or a commit holds its keys. One hold alone must not stop a line. */
const HOLD_MS_MAX = CONFLICT_TIMEOUT_MS - RESERVATION_MS_MAX
/** This many holders in a row may write nothing by chance, as transfers without funds do. */
const READERS_BY_CHANCE = 3

export interface WaitLimits {
  readonly cancellation?: Cancellation | undefined
  readonly deadlineMs?: number | undefined
}

export interface PlaceOptions extends WaitLimits {
  /** Wraps each wait, for example to keep the process alive. */
  readonly whileWaiting?: <Result>(wait: Promise<Result>) => Promise<Result>
}

/** Exists while its key is held or waited for. */
interface Line {
  readonly key: Key
  isHeld: boolean
  /** A linked list, because a `Set` finds its first item slowly after many deletions. */
  first: Link | undefined
  last: Link | undefined
  /** When the line formed, or a transaction last succeeded on its key. */
  movedAtMs: number
  /** How many holders in a row have had nothing to write. */
  readers: number
  /** When a caller last gave up on this key, and how old its transaction was then. */
  timeout: { readonly atMs: number; readonly ageMs: number } | undefined
}

interface Link {
  readonly line: Line
  readonly waiter: Waiter
  before: Link | undefined
  after: Link | undefined
}

interface Waiter {
  readonly links: Link[]
  /** When its transaction began. */
  readonly sinceMs: number
  passes: number
  readonly onEnd: (isHolder: boolean) => void
}

/**
 * Lines up the transactions of one router that write the same keys. Of two that overlap, one must
 * lose, and here it learns that without a round trip.
 *
 * - Lines are advisory. The commit checks for conflicts as always.
 * - A waiter holds nothing, and gets all its keys at once. So waiters cannot deadlock.
 * - The oldest waiter is first in all its lines, and is passed only so often. So none starves.
 * - While callers give up, the newest waiter goes first, because it still has the time to commit.
 * - Every hold ends: calls to the cluster have deadlines, and functions and commits have limits.
 * - If a holder fails after its line has stood still for long, all waiters go on without the keys.
 *   So they meet an outage together, instead of one after the other.
 */
export class KeyLines {
  readonly #lines = new Map<Key, Line>()
  #isClosed = false

  constructor(readonly clock: Clock) {}

  newPlace(options: PlaceOptions = {}): Place {
    return new Place(this, options)
  }

  /** Takes all keys or none. Unless `mayPass` is set, a key that has waiters is not free. */
  tryTake(keys: readonly Key[], mayPass: boolean): boolean {
    for (const key of keys) {
      const line = this.#lines.get(key)
      if (line !== undefined && !(mayPass && isOpenTo(line, undefined))) return false
    }
    for (const key of keys) hold(this.#lineOf(key), undefined)
    return true
  }

  /** `keys` are distinct. Returns a function that leaves the lines, for use before `onEnd` only. */
  join(keys: readonly Key[], sinceMs: number, onEnd: Waiter['onEnd']): () => void {
    const waiter: Waiter = { links: [], sinceMs, passes: 0, onEnd }
    for (const key of keys) {
      const line = this.#lineOf(key)
      const link: Link = { line, waiter, before: line.last, after: undefined }
      if (line.last === undefined) {
        line.first = link
        line.movedAtMs = this.clock.now()
      } else line.last.after = link
      line.last = link
      waiter.links.push(link)
    }
    if (this.#isClosed) this.#dismiss([waiter])
    return () => this.#dismiss([waiter])
  }

  noteSuccess(keys: readonly Key[]): void {
    for (const key of keys) {
      const line = this.#lines.get(key)
      if (line?.first !== undefined) line.movedAtMs = this.clock.now()
    }
  }

  /** The caller of a transaction that still holds or awaits these keys has given up. */
  noteTimeout(keys: readonly Key[], sinceMs: number): void {
    const atMs = this.clock.now()
    for (const key of keys) this.#lines.get(key)!.timeout = { atMs, ageMs: atMs - sinceMs }
  }

  /**
   * If holders keep writing nothing, the waiters have probably stopped competing too, for example
   * because the entry that all wanted to create now exists. So ever more go on without the keys.
   */
  noteAttempt(keys: readonly Key[], hasWrites: boolean): void {
    for (const key of keys) {
      const line = this.#lines.get(key)!
      line.readers = hasWrites ? 0 : line.readers + 1
      if (line.readers > READERS_BY_CHANCE) this.#dismiss(waitersOf(line, 2 ** (line.readers - READERS_BY_CHANCE - 1)))
    }
  }

  release(keys: readonly Key[]): void {
    const lines = keys.map((key) => this.#lines.get(key)!)
    for (const line of lines) {
      if (line.first !== undefined && this.clock.now() - line.movedAtMs >= CONFLICT_TIMEOUT_MS)
        this.#dismiss(waitersOf(line))
    }
    for (const line of lines) line.isHeld = false
    // A waiter takes all its keys, so the line that is served first decides for the others too.
    if (lines.some(({ first }) => first !== undefined)) lines.sort(byOldestWaiter)
    for (const line of lines) this.#offer(line)
  }

  /** Ends all waits, now and in future. */
  close(): void {
    this.#isClosed = true
    this.#dismiss(new Set([...this.#lines.values()].flatMap((line) => waitersOf(line))))
  }

  #lineOf(key: Key): Line {
    let line = this.#lines.get(key)
    if (line === undefined) {
      line = { key, isHeld: false, first: undefined, last: undefined, movedAtMs: 0, readers: 0, timeout: undefined }
      this.#lines.set(key, line)
    }
    return line
  }

  #offer(line: Line): void {
    if (this.#isFirstAboutToLeave(line)) this.#offerFrom(line, 'last')
    this.#offerFrom(line, 'first')
    if (!line.isHeld && line.first === undefined) this.#lines.delete(line.key)
  }

  /**
   * A signal does not tell when it will abort, so a recent timeout stands for those of the others.
   * A waiter that has far outlived it evidently has more time.
   */
  #isFirstAboutToLeave({ first, timeout }: Line): boolean {
    if (first === undefined || timeout === undefined) return false
    const nowMs = this.clock.now()
    return nowMs - timeout.atMs < timeout.ageMs && nowMs - first.waiter.sinceMs < 2 * timeout.ageMs
  }

  #offerFrom(line: Line, end: 'first' | 'last'): void {
    let link: Link | undefined = line[end]
    for (let offers = 0; link !== undefined && !line.isHeld && offers < OFFERS_MAX; offers++) {
      const { waiter, before, after }: Link = link
      if (waiter.links.every((own) => isOpenTo(own.line, waiter))) {
        for (const own of waiter.links) hold(own.line, waiter)
        for (const own of waiter.links) unlink(own)
        waiter.onEnd(true)
      }
      link = end === 'first' ? after : before
    }
  }

  #dismiss(waiters: Iterable<Waiter>): void {
    const left = new Set<Line>()
    for (const waiter of waiters) {
      for (const link of waiter.links) {
        unlink(link)
        left.add(link.line)
      }
      waiter.onEnd(false)
    }
    for (const line of left) this.#offer(line)
  }
}

/** One transaction's part in the {@link KeyLines}, across its attempts. */
export class Place {
  readonly #lines: KeyLines
  readonly #options: PlaceOptions
  readonly #sinceMs: number
  /** The keys that it holds, or last held. */
  #keys: readonly Key[] = []
  #isHolder = false
  #hasOverrun = false

  constructor(lines: KeyLines, options: PlaceOptions) {
    this.#lines = lines
    this.#options = options
    this.#sinceMs = lines.clock.now()
  }

  /** True once an attempt has lost the keys to its time limit. */
  get hasOverrun(): boolean {
    return this.#hasOverrun
  }

  /**
   * Adds distinct keys to those that it holds. A holder may pass waiters, because it would
   * otherwise lose its place whenever an attempt writes a new key.
   */
  tryHold(keys: readonly Key[]): boolean {
    if (!this.#isHolder) return this.#tryHoldOnly(keys, false)
    // One that keeps losing with new keys must not collect them without end.
    if (this.#keys.length >= 2 * LINED_KEYS_MAX) return true
    const added = keys.filter((key) => !this.#keys.includes(key))
    if (!this.#lines.tryTake(added, true)) return false
    this.#keys = [...added, ...this.#keys]
    return true
  }

  /**
   * Gives up its keys, and waits for them together with the new ones. So a transaction that picks
   * from a few keys ends up with all of them. Resolves to false if it should go on without them.
   * Rejects only if it is cancelled.
   */
  wait(keys: readonly Key[]): Promise<boolean> {
    const wanted = [...new Set([...keys, ...this.#keys])].slice(0, LINED_KEYS_MAX)
    this.release()
    if (this.#tryHoldOnly(wanted, true)) return Promise.resolve(true)
    const { cancellation, deadlineMs = Number.POSITIVE_INFINITY, whileWaiting } = this.#options
    const { clock } = this.#lines
    const waiting = new Promise<boolean>((resolve, reject) => {
      let hasEnded = false
      let timer: Timer | undefined
      let stopListening: (() => void) | undefined
      const leave = this.#lines.join(wanted, this.#sinceMs, (isHolder) => {
        hasEnded = true
        timer?.cancel()
        stopListening?.()
        this.#keys = wanted
        this.#isHolder = isHolder
        resolve(isHolder)
      })
      if (hasEnded) return
      const giveUp = (): void => {
        this.#lines.noteTimeout(wanted, this.#sinceMs)
        leave()
      }
      if (Number.isFinite(deadlineMs)) timer = clock.after(Math.max(0, deadlineMs - clock.now()), giveUp)
      stopListening = cancellation?.onEnd((error) => {
        reject(error)
        giveUp()
      })
    })
    return whileWaiting?.(waiting) ?? waiting
  }

  /**
   * Limits how long a function or a commit holds the keys, because it may wait for one of their
   * waiters. A slow one gets twice its expected time, or the maximum if that is unknown.
   */
  limitHold(expectedMs = HOLD_MS_MAX): Timer | undefined {
    if (!this.#isHolder) return undefined
    const holdMs = Math.min(Math.max(2 * expectedMs, RESERVATION_MS_MAX), HOLD_MS_MAX)
    return this.#lines.clock.after(holdMs, () => {
      this.#hasOverrun = true
      this.release()
    })
  }

  noteSuccess(): void {
    this.#lines.noteSuccess(this.#keys)
  }

  noteAttempt(hasWrites: boolean): void {
    if (this.#isHolder && (hasWrites || !this.#hasGivenUp())) this.#lines.noteAttempt(this.#keys, hasWrites)
  }

  /** Idempotent. */
  release(): void {
    if (!this.#isHolder) return
    this.#isHolder = false
    if (this.#hasGivenUp()) this.#lines.noteTimeout(this.#keys, this.#sinceMs)
    this.#lines.release(this.#keys)
  }

  #hasGivenUp(): boolean {
    const { cancellation, deadlineMs } = this.#options
    return cancellation?.isAborted === true || (deadlineMs !== undefined && this.#lines.clock.now() >= deadlineMs)
  }

  #tryHoldOnly(keys: readonly Key[], mayPass: boolean): boolean {
    this.#isHolder = this.#lines.tryTake(keys, mayPass)
    if (this.#isHolder) this.#keys = keys
    return this.#isHolder
  }
}

function isOpenTo({ isHeld, first }: Line, waiter: Waiter | undefined): boolean {
  return !isHeld && (first === undefined || first.waiter === waiter || !isDue(first.waiter))
}

/** While a waiter is far back in one line, it would keep its other keys idle for nothing. */
function isDue({ passes, links }: Waiter): boolean {
  return passes >= PASSES_MAX && links.every(({ before }) => before === undefined)
}

function hold(line: Line, waiter: Waiter | undefined): void {
  line.isHeld = true
  if (line.first !== undefined && line.first.waiter !== waiter) line.first.waiter.passes++
}

function unlink({ line, before, after }: Link): void {
  if (before === undefined) line.first = after
  else before.after = after
  if (after === undefined) line.last = before
  else after.before = before
}

function byOldestWaiter(a: Line, b: Line): number {
  return (a.first?.waiter.sinceMs ?? 0) - (b.first?.waiter.sinceMs ?? 0)
}

function waitersOf(line: Line, countMax = Number.POSITIVE_INFINITY): Waiter[] {
  const waiters: Waiter[] = []
  for (let link = line.first; link !== undefined && waiters.length < countMax; link = link.after)
    waiters.push(link.waiter)
  return waiters
}
