import { expect, it } from 'vitest'
import { covers, isSamePart } from './part.js'

it('a backup of whole parts covers only the prefixes that select no other key', () => {
  const byBytes = { keyspace: 'k', prefix: '\x02ada\0' }
  const byParts = { ...byBytes, wholeParts: true }
  expect([covers(byBytes, byParts), covers(byParts, byBytes), isSamePart(byParts, byParts)]).toEqual([
    true,
    false,
    true,
  ])
  expect(covers(byParts, { keyspace: 'k', prefix: '\x02ada\0\x02ink\0' })).toBe(true)
  expect(covers(byParts, { keyspace: 'k', prefix: '\x02ada\0\xffm\0' })).toBe(false)
  expect(covers({ keyspace: 'k', prefix: '' }, { keyspace: 'k', prefix: '\xff', wholeParts: true })).toBe(true)
})
