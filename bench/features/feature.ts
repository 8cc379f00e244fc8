import type { Cordillera } from 'cordillera'
import type { Build } from '../support/checkouts.ts'
import { documentOf, keyOf, times } from '../support/documents.ts'
import type { httpSender } from '../support/http-sender.ts'
import { below } from '../support/keys.ts'

/** The control is a `classic-level` under this type, and gets only the calls that it has. */
export type Database = Cordillera<string, unknown>

export interface Context {
  db: Database
  send: ReturnType<typeof httpSender>['send']
  build: Build
  /** For files of a feature. */
  directory: string
  /** The size of the input, in items. */
  n: number
}

export interface Feature<Input = unknown> {
  /** The size of the small input. */
  n: number
  /** The feature that the control runs instead, because `classic-level` lacks this one. */
  like?: string
  /** Runs once for each size, and is not timed. */
  prepare?(context: Context): Input | Promise<Input>
  /** Runs before every call, and is not timed. */
  beforeEach?(context: Context, input: Input): unknown
  run(context: Context, input: Input): Promise<unknown>
  http?(context: Context, input: Input): Promise<unknown>
}

/** Infers the type of a feature's input. */
export function feature<Input>(definition: Feature<Input>): Feature {
  return definition
}

/** Every database starts with this many documents. */
export const KEYS = 22_000
export const DURABLY = { sync: true }

/** The number of a stored key that `count` more follow. */
export const anyStart = (count = 0) => below(KEYS - count)
export const anyKey = (count = 0) => keyOf(anyStart(count))
export const anyKeys = (count: number) => times(count, () => anyKey())

let prefixes = 0

/** Sorts after the stored documents. */
export const newPrefix = () => `w${`${prefixes++}`.padStart(7, '0')}/`

export const under = (prefix: string) => ({ gte: prefix, lt: `${prefix}~` })

export const putOf = (key: string) => ({ type: 'put' as const, key, value: documentOf() })

export const putsOf = (prefix: string, count: number) => times(count, (i) => putOf(prefix + keyOf(i)))

export async function fill(db: Database, prefix: string, count: number): Promise<string> {
  const puts = putsOf(prefix, count)
  while (puts.length > 0) await db.batch(puts.splice(0, 1_000), DURABLY)
  return prefix
}

export const atOnce = (count: number, call: (i: number) => unknown) => Promise.all(times(count, call))

export async function inTurn(count: number, call: (i: number) => unknown): Promise<void> {
  for (let i = 0; i < count; i++) await call(i)
}

/** Throws unless a read has found all `count` items, because a short read would look fast. */
export async function expectAll(count: number, read: Promise<{ length: number } | undefined>): Promise<void> {
  const found = (await read)?.length
  if (found !== count) throw new Error(`A read found ${found} items instead of ${count}.`)
}
