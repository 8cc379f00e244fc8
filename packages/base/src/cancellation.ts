/**
 * Ends a call whose caller has given up, and finds out whether it wrote anything.
 *
 * An `AbortSignal` cannot do the latter, because only the router knows whether a write has left the
 * process. So {@link abort} first withdraws the call's writes from the router. Once the router has
 * answered them, everything that waits on behalf of the call ends with the same error.
 */
export class Cancellation {
  /** Set by {@link abort}. */
  #errorOf: ((mayHaveWritten: boolean) => Error) | undefined
  /** True once the call is aborted, and none of its writes is unanswered. */
  #hasEnded = false
  /** Built on demand, because every iterator is aborted when it closes. */
  #error: Error | undefined
  #mayHaveWritten = false
  /** The unanswered writes: a function that withdraws each, and one that tells if it was sent. */
  #writes: Map<() => void, (() => boolean) | undefined> | undefined
  readonly #listeners = new ListenerLink(undefined)

  get isAborted(): boolean {
    return this.#errorOf !== undefined
  }

  /** False if an abort at this moment would end the call without any write. */
  get mayHaveWritten(): boolean {
    return this.#mayHaveWritten || [...(this.#writes?.values() ?? [])].some((wasSent) => wasSent?.() ?? true)
  }

  /** `errorOf` builds the call's error. Only the first abort has an effect. */
  abort(errorOf: (mayHaveWritten: boolean) => Error): void {
    if (this.isAborted) return
    this.#errorOf = errorOf
    if (this.#writes !== undefined) for (const withdraw of this.#writes.keys()) withdraw()
    this.#tryEnd()
  }

  /**
   * Registers a write that can make the call take effect. After `withdraw`, the write must not be
   * sent, and must be answered soon. Report its answer to the returned function.
   */
  beginWrite(withdraw: () => void, wasSent?: () => boolean): (mayHaveWritten: boolean) => void {
    this.#writes ??= new Map()
    this.#writes.set(withdraw, wasSent)
    if (this.isAborted) withdraw()
    return (mayHaveWritten) => {
      this.#writes!.delete(withdraw)
      this.#mayHaveWritten ||= mayHaveWritten
      this.#tryEnd()
    }
  }

  /** For a write that takes effect at once. Call {@link noteWrite} afterwards. */
  throwIfEnded(): void {
    if (this.#hasEnded) throw this.#errorOfCall()
  }

  noteWrite(): void {
    this.#mayHaveWritten = true
  }

  /**
   * Calls `listener` when the call ends because of an abort, or now if it has. The returned function
   * removes the listener.
   */
  onEnd(listener: (error: Error) => void): () => void {
    const link = new ListenerLink(listener)
    if (this.#hasEnded) listener(this.#errorOfCall())
    else link.insertBefore(this.#listeners)
    return () => link.remove()
  }

  /**
   * Returns a callback that passes its first answer on to `done`, unless the call's error comes
   * first.
   */
  raceCallback<Failure extends Error, Result>(
    done: (error: Failure | undefined, result: Result) => void,
  ): (error: Failure | undefined, result?: Result) => void {
    const stopListening = this.onEnd((error) => done(error as Failure, undefined as Result))
    return (error, result) => {
      // The errors of withdrawn operations speak of timeouts, so the call's own error replaces them.
      if (error !== undefined && this.isAborted) return
      stopListening()
      if (!this.#hasEnded) done(error, result as Result)
    }
  }

  /** Like {@link raceCallback}, for a promise. `discard` gets a result that comes too late. */
  race<Result>(work: Promise<Result>, discard?: (result: Result) => void): Promise<Result> {
    return new Promise((resolve, reject) => {
      const stopListening = this.onEnd(reject)
      const onResult = (result: Result): void => {
        stopListening()
        if (this.#hasEnded) discard?.(result)
        else resolve(result)
      }
      work.then(onResult, (error) => {
        if (this.isAborted) return
        stopListening()
        reject(error)
      })
    })
  }

  #tryEnd(): void {
    if (!this.isAborted || this.#hasEnded || this.#writes?.size) return
    this.#hasEnded = true
    for (let link = this.#listeners.next; link.listener !== undefined; link = this.#listeners.next) {
      link.remove()
      link.listener(this.#errorOfCall())
    }
  }

  #errorOfCall(): Error {
    this.#error ??= this.#errorOf!(this.#mayHaveWritten)
    return this.#error
  }
}

/**
 * A member of a circular list, whose head has no listener. Every scan adds and removes several
 * listeners, and a `Set` would hash each one and keep resizing its table.
 */
class ListenerLink {
  next: ListenerLink = this
  previous: ListenerLink = this

  constructor(readonly listener: ((error: Error) => void) | undefined) {}

  insertBefore(next: ListenerLink): void {
    this.next = next
    this.previous = next.previous
    next.previous.next = this
    next.previous = this
  }

  /** Idempotent. */
  remove(): void {
    this.previous.next = this.next
    this.next.previous = this.previous
    this.next = this
    this.previous = this
  }
}
