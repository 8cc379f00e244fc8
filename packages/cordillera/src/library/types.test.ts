import type { AbstractLevel } from 'abstract-level'
import type { ClassicLevel, DatabaseOptions } from 'classic-level'
import { expect, expectTypeOf, it } from 'vitest'
import { connect, open } from '../index.js'

/** The compiler checks these assertions (`tools/tsconfig.checks.json`). No database is opened. */
const encoder = {
  name: 'date',
  format: 'utf8',
  encode: (date: Date) => date.toJSON(),
  decode: (text: string) => new Date(text),
} as const
const classic = <K = string, V = string>(_: DatabaseOptions<K, V>): ClassicLevel<K, V> => undefined!

type Both<A, B> = { readonly same: A extends B ? (B extends A ? true : false) : false }
const same = <A, B>(_a: () => A, _b: () => B): Both<A, B> => ({ same: true }) as Both<A, B>

it('open() and connect() infer the same types as classic-level', () => {
  const none = same(
    () => open('a').get('k'),
    () => classic({}).get('k'),
  )
  const custom = same(
    () => open('a', { keyEncoding: encoder }).keys().next(),
    () => classic({ keyEncoding: encoder }).keys().next(),
  )
  expectTypeOf(none.same).toEqualTypeOf<true>()
  expectTypeOf(custom.same).toEqualTypeOf<true>()
  expectTypeOf(() => connect('a:1').get('k')).returns.resolves.toEqualTypeOf<string | undefined>()
  expectTypeOf(() => open('a', { valueEncoding: encoder }).get('k')).returns.resolves.toEqualTypeOf<Date | undefined>()
  expectTypeOf(() =>
    connect<string, { n: number }>('a:1', { valueEncoding: 'json' }).get('k'),
  ).returns.resolves.toEqualTypeOf<{ n: number } | undefined>()
  // @ts-expect-error A value that the encoding does not take.
  expect(() => () => open('a', { valueEncoding: encoder }).put('k', 'text')).not.toThrow()
})

it('a sublevel is an AbstractLevel, and fits the option sublevel', () => {
  const use = (db = open('a')): AbstractLevel<string | Buffer | Uint8Array, string, string> => {
    const sublevel = db.sublevel('s')
    void db.batch([{ type: 'put', key: 'k', value: 'v', sublevel }])
    db.batch().put('k', 'v', { sublevel })
    sublevel.batch().del('k', { sublevel: sublevel.sublevel('t') })
    sublevel.hooks.prewrite.add(({ key }, batch) => batch.add({ type: 'del', key, sublevel }))
    return sublevel
  }
  expectTypeOf(use).toBeFunction()
})
