import { keyFromText } from '@cordillera/base'
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { Redactor } from './redactor.js'

const redact = (document: unknown, withKeys = false): string => new Redactor({ withKeys }).json(document)

test('no key survives in a field or in a message, even one that was cut short', async () => {
  const pieces = fc.array(fc.constantFrom('"', '\\', '\n', '\x00', ' ', '\u2028', 'Received ', 'SECRET'))
  await fc.assert(
    fc.property(pieces, fc.nat(200), (parts, length) => {
      const key = parts.join('')
      const cause = `keys from ${JSON.stringify(key)} to ${JSON.stringify(key)}`.slice(0, length)
      const document = {
        start: key,
        end: key,
        goal: { key },
        engineKey: key,
        keys: [key],
        findings: [{ cause }, cause],
      }
      expect(redact(document)).not.toContain('SECRET')
    }),
    { numRuns: 1_000 },
  )
})

test('a key has one hash in all its encodings, and another in the next bundle', () => {
  const forms = [{ key: 'é' }, { key: 'w6k', encoding: 'base64url' }, { key: keyFromText('default\x00é') }]
  expect(new Set(JSON.parse(redact(forms)).map(({ key }: { key: string }) => key)).size).toBe(1)
  expect(redact(forms)).not.toBe(redact(forms))
})

test('values are removed even if keys are wanted', () => {
  const text = redact({ key: 'kept', value: 'SECRET', error: 'unexpected value {"put":"SECRET"}' }, true)
  expect(text).toContain('kept')
  expect(text).not.toContain('SECRET')
})

test('open bounds and ordinary text stay readable', () => {
  const range = { keyspace: 'default', start: '', end: null, detail: 'node 3 does not answer' }
  expect(JSON.parse(redact(range))).toEqual(range)
})
