import type { Clock, LogFields } from '@cordillera/base'

export type LookUpResult<Answer> = { readonly answer: Answer } | { readonly error: Error & { readonly code?: unknown } }

/** A look-up that was slow, or that failed although the name may exist. */
export interface SlowLookUp {
  readonly host: string
  /** So far, if it is still running. */
  readonly tookMs: number
  readonly error: string | null
  readonly agoMs: number
}

interface DnsCacheDeps<Answer> {
  readonly clock: Clock
  /** Asks the system's resolver, which has its own time limit. */
  lookUp(host: string, onResult: (result: LookUpResult<Answer>) => void): void
  warn(event: string, fields: LogFields & { readonly host: string }): void
}

interface Name<Answer> {
  readonly host: string
  readonly waiters: Set<(result: LookUpResult<Answer>) => void>
  known: { readonly answer: Answer } | undefined
  last: { readonly tookMs: number; readonly error: string | null; readonly atMs: number } | undefined
}

/**
 * A dial waits this long for a fresh answer before it tries the last known one. A healthy name
 * server answers sooner, and most of the time for connecting is left.
 */
const FRESH_ANSWER_WAIT_MS = 250
/**
 * A look-up that takes this long is reported. A healthy name server needs milliseconds, and a
 * resolver's retry takes seconds.
 */
const SLOW_MS = 1_000
/** Joiners name addresses, so the number of names needs a limit. */
const NAMES_MAX = 4_096
/** The name server has answered that the name does not exist. */
const NO_SUCH_NAME = 'ENOTFOUND'

/**
 * Keeps a slow name server from keeping nodes apart.
 *
 * - Every dial asks for a fresh answer, because a restarted node may have a new address.
 * - If that answer is late or the look-up fails, the dial gets the last known one.
 * - A look-up outlives the dial that started it, and its answer serves the next one.
 * - Only one look-up runs at a time. Each blocks a thread of the pool that the disk needs too.
 */
export class DnsCache<Answer> {
  readonly #deps: DnsCacheDeps<Answer>
  /** The least recently asked comes first. */
  readonly #names = new Map<string, Name<Answer>>()
  #queue: Name<Answer>[] = []
  #running: { readonly name: Name<Answer>; readonly sinceMs: number } | undefined

  constructor(deps: DnsCacheDeps<Answer>) {
    this.#deps = deps
  }

  /** Calls `onResult` once, unless the returned function is called first. */
  resolve(host: string, onResult: (result: LookUpResult<Answer>) => void): () => void {
    const name = this.#name(host)
    const cancel = (): void => {
      timer?.cancel()
      name.waiters.delete(waiter)
    }
    const waiter = (result: LookUpResult<Answer>): void => {
      cancel()
      onResult(result)
    }
    const timer = name.known && this.#deps.clock.after(FRESH_ANSWER_WAIT_MS, () => name.known && waiter(name.known))
    name.waiters.add(waiter)
    if (this.#running?.name !== name && !this.#queue.includes(name)) {
      // A new name need not wait for names that keep failing.
      if (name.last === undefined) this.#queue.unshift(name)
      else this.#queue.push(name)
      this.#startNext()
    }
    return cancel
  }

  /** The newest slow or failed look-up, unless a later one of the same name went well. */
  get slowLookUp(): SlowLookUp | undefined {
    const nowMs = this.#deps.clock.now()
    const running = this.#running
    let newest: SlowLookUp | undefined
    for (const { host, last } of this.#names.values()) {
      if (last === undefined || (last.tookMs < SLOW_MS && last.error === null)) continue
      const agoMs = nowMs - last.atMs
      if (newest === undefined || agoMs < newest.agoMs) newest = { host, tookMs: last.tookMs, error: last.error, agoMs }
    }
    if (running === undefined || nowMs - running.sinceMs < SLOW_MS) return newest
    return { host: running.name.host, tookMs: nowMs - running.sinceMs, error: null, agoMs: 0 }
  }

  /** Drops the look-ups that have not started. A running one cannot be cancelled. */
  close(): void {
    this.#queue = []
  }

  #name(host: string): Name<Answer> {
    const name = this.#names.get(host) ?? { host, waiters: new Set(), known: undefined, last: undefined }
    this.#names.delete(host)
    this.#names.set(host, name)
    if (this.#names.size > NAMES_MAX) this.#names.delete(this.#names.keys().next().value!)
    return name
  }

  #startNext(): void {
    const name = this.#running === undefined ? this.#queue.shift() : undefined
    if (name === undefined) return
    const sinceMs = this.#deps.clock.now()
    this.#running = { name, sinceMs }
    this.#deps.lookUp(name.host, (result) => {
      this.#running = undefined
      this.#record(name, result, this.#deps.clock.now() - sinceMs)
      for (const waiter of [...name.waiters]) waiter(name.known ?? result)
      this.#startNext()
    })
  }

  #record(name: Name<Answer>, result: LookUpResult<Answer>, tookMs: number): void {
    const { clock, warn } = this.#deps
    const fields = { host: name.host, tookMs: Math.round(tookMs) }
    const error = 'error' in result ? String(result.error.code ?? result.error.message) : null
    name.last = { tookMs, error: error === NO_SUCH_NAME ? null : error, atMs: clock.now() }
    if ('answer' in result) name.known = result
    // The address may belong to somebody else by now.
    else if (error === NO_SUCH_NAME) name.known = undefined
    if (error !== null) warn('dns-lookup-failed', { ...fields, error, usesLastAddress: name.known !== undefined })
    else if (tookMs >= SLOW_MS) warn('dns-lookup-slow', fields)
  }
}
