import { expect, test } from 'vitest'
import { planOf } from './cases.ts'
import { FLAGS } from './example-record.ts'

test('options replace the sizes of a case', () => {
  expect(planOf('put-9', FLAGS)).toMatchObject({ valueBytes: 16_384, keyCount: 256, inFlight: 72 })
  const flags = { ...FLAGS, 'value-bytes': 1_024, 'in-flight': 10 }
  expect(planOf('new-keys', flags)).toMatchObject({ keyCount: 4_096, inFlight: 10 })
})

test.each([{ after: 65 }, { before: 0 }, { step: 0 }, { etcd: 5 }])('the durations %o are refused', (durations) => {
  expect(() => planOf('put', { ...FLAGS, ...durations })).toThrow('multiples of --step')
})
