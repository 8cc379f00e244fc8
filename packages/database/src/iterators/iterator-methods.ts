import { prefixEnd } from '@cordillera/base'
import type { KeySpan } from '@cordillera/ranges'
import { AbstractKeyIterator, AbstractLevel, AbstractValueIterator } from 'abstract-level'
import { boundOf, type Encoding, encodePrefix, type Formatted } from '../encodings/formats.js'
import { LEVEL_JSON } from '../encodings/json.js'
import { type Level, RESOLVE } from '../level/guarded-level.js'
import { isShut, notOpen } from '../level/not-open.js'
import { checkOptions, OPTIONS } from '../options/call-options.js'
import { ENCODED_PREFIX, spanOf } from '../options/key-span.js'
import { checkBounds } from '../options/unset-bounds.js'
import { DatabaseIterator, ITERATORS } from './database-iterator.js'
import type { IteratorMethod } from './item-decoder.js'
import type { OpenIterators } from './open-iterators.js'
import type { ScanHost } from './snapshot-scanner.js'

/** The {@link ScanHost} of a database. */
export const SCAN_HOST = Symbol('scan host')
const SPAN = Symbol('span')

interface Options extends Partial<Record<'prefix' | 'gt' | 'gte' | 'lt' | 'lte', unknown>> {
  readonly sublevel?: unknown
  readonly snapshot?: unknown
  readonly signal?: AbortSignal | null
  readonly keyEncoding?: unknown
  readonly valueEncoding?: unknown
  readonly reverse?: unknown
  readonly limit?: number | null
  readonly keys?: unknown
  readonly values?: unknown
}

interface Scanned extends Level {
  /** Only on a database. */
  readonly [SCAN_HOST]?: ScanHost
  [SPAN]?: KeySpan
}

/**
 * Returns `DatabaseIterator` with another prototype, so that `instanceof` agrees with Level's
 * types.
 */
function instanceOf(prototype: object): typeof DatabaseIterator {
  class LevelIterator extends DatabaseIterator {}
  Object.defineProperties(LevelIterator.prototype, Object.getOwnPropertyDescriptors(DatabaseIterator.prototype))
  Object.setPrototypeOf(LevelIterator.prototype, prototype)
  return LevelIterator
}

/**
 * Level's kind of `AbstractIterator` that can wait for its database to open. It is not exported.
 */
const DEFERRABLE: object = new AbstractLevel({ encodings: { utf8: true } }).iterator().constructor.prototype

const METHODS = {
  iterator: { name: 'iterator()', Iterator: instanceOf(DEFERRABLE) },
  entries: { name: 'entries()', Iterator: DatabaseIterator },
  keys: { name: 'keys()', Iterator: instanceOf(AbstractKeyIterator.prototype) },
  values: { name: 'values()', Iterator: instanceOf(AbstractValueIterator.prototype) },
}

/** Implements `iterator`, `keys`, `values` and `entries` of a database or sublevel. */
export function openIterator(
  caller: Level,
  method: IteratorMethod,
  given: object | null | undefined,
): DatabaseIterator {
  const { name, Iterator } = METHODS[method]
  const checked: Options = checkOptions(name, OPTIONS.iterator, given) ?? {}
  const level: Scanned = checked.sublevel ? caller[RESOLVE](checked.sublevel) : caller
  const options = checkBounds(level, checked)
  if (isShut(level)) throw notOpen(level)
  const root: Scanned = level.db ?? level
  const host = root[SCAN_HOST]!
  level[SPAN] ??= spanOfLevel(level, host.span)
  const within = level[SPAN]
  const keyEncoding = level.keyEncoding(options.keyEncoding)
  const valueEncoding = level.valueEncoding(options.valueEncoding)
  const limit = options.limit ?? -1
  return new Iterator(level, host, {
    method,
    prefix: within.start,
    span: selectedSpan(within, keyEncoding, options),
    reverse: Boolean(options.reverse),
    limit: limit < 0 ? Number.POSITIVE_INFINITY : limit,
    keys: method === 'keys' || (method !== 'values' && options.keys !== false),
    values: method === 'values' || (method !== 'keys' && options.values !== false),
    keyEncoding,
    valueEncoding,
    acceptsText: valueEncoding.decode === LEVEL_JSON.decode,
    snapshot: options.snapshot,
    signal: options.signal ?? undefined,
  })
}

/**
 * Replaces the iterators of `abstract-level`. It is a mixin, because databases and sublevels have
 * different bases.
 */
// biome-ignore lint/suspicious/noExplicitAny: TypeScript requires this signature of a mixin.
export function withIterators<Base extends new (...args: any[]) => object>(base: Base): Base {
  return class extends base {
    // Adding these on first use would make V8 discard the compiled code of all other calls.
    [SPAN]: KeySpan | undefined;
    [ITERATORS]: OpenIterators | undefined

    iterator(this: Level, options?: object): DatabaseIterator {
      return openIterator(this, 'iterator', options)
    }

    keys(this: Level, options?: object): DatabaseIterator {
      return openIterator(this, 'keys', options)
    }

    values(this: Level, options?: object): DatabaseIterator {
      return openIterator(this, 'values', options)
    }
  }
}

function spanOfLevel({ prefix }: Level, keyspace: KeySpan): KeySpan {
  if (prefix === undefined) return keyspace
  const start = boundOf(keyspace.start, prefix)
  return { start, end: prefixEnd(start)! }
}

function selectedSpan(within: KeySpan, encoding: Encoding, options: Options): KeySpan {
  // An application's own encoding may give `undefined` a meaning.
  const gt: Formatted | undefined = 'gt' in options ? encoding.encode(options.gt) : undefined
  const gte = 'gte' in options ? encoding.encode(options.gte) : undefined
  const lt = 'lt' in options ? encoding.encode(options.lt) : undefined
  const lte = 'lte' in options ? encoding.encode(options.lte) : undefined
  const prefix = options.prefix === undefined ? undefined : encodePrefix('', encoding, options.prefix)
  return spanOf(within, { gt, gte, lt, lte, [ENCODED_PREFIX]: prefix })
}
