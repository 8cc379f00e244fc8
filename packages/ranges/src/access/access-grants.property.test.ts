import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { hashedKey } from '../data/hashed-keyspace.js'
import { keyspacePrefix, keyspaceSpan } from '../data/keyspace.js'
import { AccessGrants } from './access-grants.js'

const key = fc.string({ unit: fc.constantFrom('\x00', 'a', 'b', '\xff'), maxLength: 2 })
const where = { access: fc.constantFrom('read', 'write'), keyspace: fc.constantFrom('k', 'k1') }
const grants = fc.array(fc.record({ ...where, prefix: key }), { maxLength: 8 })
const request = fc.record({ ...where, start: key, end: fc.option(key) })

/** Includes the first key after every prefix, so each gap between grants contains one of these. */
const BYTES = ['', '\x00', '\x01', 'a', 'b', 'c', '\xff']
const KEYS = BYTES.flatMap((first) => BYTES.map((second) => first + second))

it('allows a span exactly if some grant covers each of its keys', async () => {
  const property = fc.property(grants, request, (given, { access, keyspace, start, end }) => {
    const covers = (asked: string): boolean =>
      given.some((g) => g.keyspace === keyspace && asked.startsWith(g.prefix) && [access, 'write'].includes(g.access))
    const real = new AccessGrants(given)
    const whole = keyspaceSpan(keyspace)
    for (const stored of [whole.start + start, hashedKey(keyspacePrefix(keyspace, true), start)]) {
      expect(real.allows(access, stored, `${stored}\x00`)).toBe(covers(start))
    }
    const inside = KEYS.filter((one) => one >= start && (end === null || one < end))
    const expected = (end === null || start <= end) && inside.every(covers)
    expect(real.allows(access, whole.start + start, end === null ? whole.end : whole.start + end)).toBe(expected)
    expect(real.allows(access, whole.start + start, null)).toBe(false)
  })
  await fc.assert(property, { numRuns: 3_000 })
})

it('keeps even administrators out of the system range', () => {
  const all = new AccessGrants('all')
  expect([all.allows('write', '\x01', null), all.allows('read', '\x00access', '\x01')]).toEqual([true, false])
})
