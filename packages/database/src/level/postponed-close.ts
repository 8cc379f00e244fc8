// An adapter's call may wait in a queue, or take several calls of the database. `abstract-level`
// refuses every call once it is closing, so `close()` begins only when such work has ended.
import { isTransientOrUnknown } from '@cordillera/base'
import { notOpen } from './not-open.js'

interface Closable {
  readonly status: string
  readonly parent?: Closable | null
}

interface Work {
  readonly level: Closable
  running: number
  /** A `close()`, and the calls of `open()` and `close()` that followed it. */
  readonly postponed: (() => void)[]
}

/** Has an entry only while work runs on the level, or on one of its sublevels. */
const unfinished = new WeakMap<Closable, Work>()

/**
 * Runs `call` at once, and keeps `level` and its parents open until it ends. Rejects with
 * `LEVEL_DATABASE_NOT_OPEN` after a `close()`, so that steady traffic cannot postpone it for ever.
 *
 * In an outage, each queued call would use up a deadline of its own. So the first call that the
 * cluster fails lets a waiting `close()` begin, and the calls that have not started are refused.
 */
export async function finishBeforeClose<Result>(level: Closable, call: () => Promise<Result>): Promise<Result> {
  if (level.status !== 'open' && level.status !== 'opening') throw notOpen(level)
  const levels: Closable[] = []
  for (let next: Closable['parent'] = level; next; next = next.parent) levels.push(next)
  if (levels.some(isClosePostponed)) throw notOpen({ status: 'closing' })
  const works = levels.map(beginWork)
  try {
    return await call()
  } catch (error) {
    const closing = works.slice(0, levels.findLastIndex(isClosePostponed) + 1)
    if (isTransientOrUnknown(error)) closing.forEach(stopPostponing)
    throw error
  } finally {
    for (const work of works) if (--work.running === 0) stopPostponing(work)
  }
}

export function mustPostponeClose(level: Closable): boolean {
  return unfinished.has(level)
}

/**
 * An `open()` keeps its place after a postponed `close()`. The work itself may wait for a passive
 * one, or for the constructor's own, which passes `passive: false`. So those two go ahead.
 */
export function mustPostponeOpen(level: Closable, passive: boolean | undefined): boolean {
  return isClosePostponed(level) && !passive && !(passive === false && level.status === 'opening')
}

/** Makes a call that must be postponed as soon as the level's work has ended. */
export function postpone(level: Closable, call: () => Promise<void>): Promise<void> {
  return new Promise((resolve) => unfinished.get(level)!.postponed.push(() => resolve(call())))
}

function isClosePostponed(level: Closable): boolean {
  return (unfinished.get(level)?.postponed.length ?? 0) > 0
}

function beginWork(level: Closable): Work {
  const work = unfinished.get(level) ?? { level, running: 0, postponed: [] }
  unfinished.set(level, work)
  work.running++
  return work
}

/** Idempotent. */
function stopPostponing(work: Work): void {
  if (unfinished.get(work.level) !== work) return
  unfinished.delete(work.level)
  for (const call of work.postponed) call()
}
