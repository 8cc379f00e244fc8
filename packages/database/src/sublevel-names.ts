// biome-ignore-all lint/suspicious/noExplicitAny: a sublevel may have any key and value types.
import { badRequest } from '@cordillera/base'
import type { AbstractSublevelOptions } from 'abstract-level'
import { hasFunctions } from './level/guarded-level.js'

type Options = AbstractSublevelOptions<any, any>

interface Named {
  readonly prefix: string
  readonly hooks: { readonly prewrite: object; readonly newsub: object }
}

/** The shared settings of the sublevels with one prefix. */
interface Declared<Sublevel> {
  /** The number of those sublevels that have not closed. */
  open: number
  /** One of them closed with the database, so the application may still rely on the name. */
  isKept: boolean
  /** The latest one that got a `prewrite` hook, or else the first one. */
  main: Sublevel
  readonly keyEncoding: Map<unknown, Options['keyEncoding']>
  readonly valueEncoding: Map<unknown, Options['valueEncoding']>
}

const ENCODINGS = ['keyEncoding', 'valueEncoding'] as const

/**
 * The number of names that are remembered after the application has closed their sublevels. Without
 * a limit, an application that makes a sublevel for each job would run out of memory.
 */
export const CLOSED_NAMES_MAX = 1_000

/**
 * The encodings and hooks that `tx.sublevel(name)` inherits. They outlive the sublevels, because an
 * unknown name means `utf8` and no hooks, and closing must not change what a transaction writes.
 */
export class SublevelNames<Sublevel extends Named> {
  readonly #db: { readonly status: string }
  readonly #byPrefix = new Map<string, Declared<Sublevel>>()
  /** The prefixes that may be forgotten, oldest first, each with the value of `#closes` before it. */
  readonly #closed = new Map<string, number>()
  /** The running transactions, oldest first, each with the value of `#closes` at its start. */
  readonly #running = new Map<object, number>()
  #closes = 0

  constructor(db: { readonly status: string }) {
    this.#db = db
  }

  /** Counts a sublevel as open. A new one takes over from closed ones, but only with what it sets. */
  open(sublevel: Sublevel, options: Options, isNew: boolean): void {
    const declared = this.#byPrefix.get(sublevel.prefix) ?? {
      open: 0,
      isKept: false,
      main: sublevel,
      keyEncoding: new Map(),
      valueEncoding: new Map(),
    }
    this.#byPrefix.set(sublevel.prefix, declared)
    this.#closed.delete(sublevel.prefix)
    const takesOver = declared.open++ === 0 && isNew && this.#db.status !== 'closing'
    if (!hasHooks(declared.main) && (takesOver || hasHooks(sublevel))) declared.main = sublevel
    for (const option of ENCODINGS) {
      const encoding = options[option]
      if (!encoding) continue
      if (takesOver) declared[option].clear()
      declared[option].set((encoding as { name?: string }).name ?? encoding, encoding)
    }
  }

  /** Call it once for each call of `open`. */
  close({ prefix }: Sublevel): void {
    const declared = this.#byPrefix.get(prefix)!
    declared.isKept ||= this.#db.status === 'closing'
    if (--declared.open > 0 || declared.isKept) return
    this.#closed.set(prefix, this.#closes++)
    this.#forgetOldest()
  }

  onHookAdded(sublevel: Sublevel): void {
    const declared = this.#byPrefix.get(sublevel.prefix)
    if (declared !== undefined) declared.main = sublevel
  }

  /** Keeps the names that close from now on, until the transaction has ended. */
  keepFor(transaction: Promise<unknown>): void {
    const onEnd = (): void => {
      this.#running.delete(transaction)
      this.#forgetOldest()
    }
    this.#running.set(transaction, this.#closes)
    transaction.then(onEnd, onEnd)
  }

  /** Returns the sublevel whose hooks apply to `prefix`, and `options` with the missing encodings. */
  find(prefix: string, options: Options | undefined): [Sublevel, Options] | undefined {
    const declared = this.#byPrefix.get(prefix)
    if (declared === undefined) return undefined
    const inherited = { ...options }
    for (const option of ENCODINGS) {
      if (inherited[option]) continue
      if (declared[option].size > 1)
        throw badRequest(`the sublevels "${prefix}" differ in ${option}; pass one of them to tx.sublevel()`)
      inherited[option] = [...declared[option].values()][0]
    }
    return [declared.main, inherited]
  }

  #forgetOldest(): void {
    if (this.#closed.size <= CLOSED_NAMES_MAX) return
    const [keptFrom = this.#closes] = this.#running.values()
    for (const [prefix, closes] of this.#closed) {
      // The oldest transaction also keeps the names that were remembered when it began.
      if (this.#closed.size <= CLOSED_NAMES_MAX || closes >= keptFrom - CLOSED_NAMES_MAX) return
      this.#closed.delete(prefix)
      this.#byPrefix.delete(prefix)
    }
  }
}

function hasHooks({ hooks }: Named): boolean {
  return hasFunctions(hooks.prewrite) || hasFunctions(hooks.newsub)
}
