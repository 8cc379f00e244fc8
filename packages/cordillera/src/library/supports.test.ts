import type { AbstractLevel } from 'abstract-level'
import { ClassicLevel } from 'classic-level'
import { expect, it } from 'vitest'
import { connect, open } from '../index.js'

/** A database that is closed right after its construction never opens. */
async function supportsOf(db: Pick<AbstractLevel<string>, 'close' | 'supports'>) {
  await db.close()
  return { getSync: false, ...db.supports }
}

it('supports the features of classic-level, except getSync and creation options in connect()', async () => {
  const expected = await supportsOf(new ClassicLevel('nowhere'))
  expect(expected.additionalMethods).toEqual({ approximateSize: true, compactRange: true })
  expect(await supportsOf(open('nowhere'))).toEqual(expected)
  const remote = { ...expected, getSync: false, createIfMissing: false, errorIfExists: false }
  expect(await supportsOf(connect('nowhere:1'))).toEqual(remote)
})

it.each([
  ['an invalid address', () => connect('nowhere'), 'BAD_REQUEST'],
  ['no address', () => connect([]), 'BAD_REQUEST'],
  ['an unset address', () => connect(undefined as never), 'BAD_REQUEST'],
  ['a list with an unset address', () => connect([undefined as never]), 'BAD_REQUEST'],
  ['an unset location', () => open(undefined as never), 'BAD_REQUEST'],
  ['an empty location', () => open(''), 'BAD_REQUEST'],
  ['an unset address to join', () => open('nowhere', { join: [undefined as never] }), 'BAD_REQUEST'],
  ['an invalid keyspace name', () => connect('nowhere:1', { keyspace: '-' }), 'BAD_REQUEST'],
  ['an invalid peer address', () => open('nowhere', { peer: 'here' }), 'BAD_REQUEST'],
  ['init together with join', () => open('nowhere', { init: true, join: ['a:1'] }), 'BAD_REQUEST'],
])('%s is refused at once', (_what, action, code) => {
  expect(action).toThrow(expect.objectContaining({ code }))
})
