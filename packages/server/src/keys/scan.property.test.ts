import { Buffer } from 'node:buffer'
import type { ScanAnswer } from '@cordillera/api'
import { CordilleraError, keyFromBytes } from '@cordillera/base'
import { hashedKey, keyspacePrefix } from '@cordillera/ranges'
import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { FakeNode } from '../testing/fake-node.js'
import { decodeCursor, encodeCursor, type ScanState } from './cursor.js'
import { jsonOf, scanOf, scanPart } from './scan.js'

const key = fc.uint8Array({ maxLength: 6 }).map(keyFromBytes)
const scanState: fc.Arbitrary<ScanState> = fc.record({
  keyspace: fc.stringMatching(/^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$/),
  hashed: fc.boolean(),
  at: fc.integer({ min: 1, max: Number.MAX_SAFE_INTEGER }),
  start: key,
  end: fc.option(key),
  reverse: fc.boolean(),
  values: fc.boolean(),
  limit: fc.integer({ min: 1, max: 10_000 }),
  encoding: fc.constantFrom('text' as const, 'hex' as const, 'base64url' as const),
})

describe('a cursor', () => {
  it('survives a round trip', async () => {
    await fc.assert(
      fc.property(scanState, (state) => {
        expect(decodeCursor(encodeCursor(state))).toEqual(state)
      }),
    )
  })

  it('is refused if it is random or damaged', async () => {
    const refused = (text: string) => {
      try {
        decodeCursor(text)
        return false
      } catch (error) {
        return error instanceof CordilleraError && error.code === 'BAD_REQUEST'
      }
    }
    await fc.assert(fc.property(fc.string(), (text) => refused(text)))
    await fc.assert(fc.property(fc.uint8Array(), (bytes) => refused(Buffer.from(bytes).toString('base64url'))))
    await fc.assert(
      fc.property(scanState, fc.nat(), fc.integer({ min: 1, max: 255 }), (state, at, change) => {
        const bytes = Buffer.from(encodeCursor(state), 'base64url')
        bytes[at % bytes.length]! ^= change
        return refused(bytes.toString('base64url'))
      }),
    )
  })
})

describe('pages', () => {
  it('cover the span exactly once, in order', async () => {
    const hex = (text: string) => Buffer.from(text, 'latin1').toString('hex')
    await fc.assert(
      fc.property(
        fc.uniqueArray(
          key.filter((k) => k !== ''),
          { maxLength: 30 },
        ),
        fc.oneof(
          fc.record({ prefix: key.map(hex) }),
          fc.record({ start: key.map(hex), end: key.filter(Boolean).map(hex) }, { requiredKeys: [] }),
        ),
        fc.boolean(),
        fc.integer({ min: 1, max: 7 }),
        fc.constantFrom('default', 'd', 'orders-2'),
        fc.boolean(),
        async (keys, span, reverse, limit, keyspace, hashed) => {
          const node = new FakeNode()
          const [prefix, other] = [keyspacePrefix(keyspace, hashed), keyspacePrefix(keyspace, !hashed)]
          const stored = (k: string) => (hashed ? hashedKey(prefix, k) : prefix + k)
          const ofOther = [`${other}a`, `${other}0a`, `${other}\xff`]
          const others = [
            ...ofOther,
            keyspace,
            `${keyspace}\x02`,
            `${keyspace}-\x00a`,
            `${keyspace}a\x00a`,
            'c\x00a',
            '\x00sys',
          ]
          for (const k of [...keys.map(stored), ...others]) {
            node.data.set(k, { version: 1, value: new Uint8Array() })
          }
          const seen: string[] = []
          let state = scanOf({ ...span, reverse, limit, encoding: 'hex', keyspace, hashed })
          for (;;) {
            const answer: ScanAnswer = JSON.parse([...jsonOf(state, await scanPart(node.router, state, 0))].join(''))
            expect(answer.entries.length).toBeLessThanOrEqual(limit)
            seen.push(...answer.entries.map((entry) => entry.key))
            if (answer.cursor === undefined) break
            // Later pages must not see these changes.
            node.data.clear()
            node.data.set(stored(String.fromCharCode(limit)), { version: 2, value: new Uint8Array() })
            state = scanOf({ cursor: answer.cursor })
          }
          const expected = keys.map(hex).filter((k) => {
            if ('prefix' in span) return k.startsWith(span.prefix)
            return k >= (span.start ?? '') && (span.end === undefined || k < span.end)
          })
          expected.sort()
          expect(seen).toEqual(reverse ? expected.reverse() : expected)
        },
      ),
    )
  })
})
