import { CordilleraError } from '@cordillera/base'
import { expect, test } from 'vitest'
import { range, setUp, success } from '../testing/recorded-calls.js'

test('all ranges are read at one snapshot, with one request each', async () => {
  const { router, calls, clock, snapshots } = setUp({}, [range({ end: 'm' }), range({ rangeId: 6, start: 'm' })])
  calls.script = (_, request) => success(request)
  const values: string[] = []
  const read = router.getMany(['a', 'z', 'b'], 5_000, (index, { value }) => {
    values[index] = String(value)
    return undefined
  })
  clock.advance(100)
  expect([await read, values, snapshots.closed]).toEqual([77, ['a', 'z', 'b'], [[77, false]]])
  expect(calls.sent).toMatchObject([{ request: { at: 77 } }, { request: { at: 77 } }])
})

test('the remaining values are not fetched once the caller has had enough', async () => {
  const { router, calls, clock, snapshots } = setUp()
  calls.script = () => ({ kind: 'values', values: [{ version: 1, value: new Uint8Array(1) }] })
  const read = router.getMany(Array(1_000).fill('a'), 5_000, () => new CordilleraError('BATCH_TOO_LARGE'))
  clock.advance(100)
  await expect(read).rejects.toMatchObject({ code: 'BATCH_TOO_LARGE' })
  expect([calls.sent.length, snapshots.closed.length]).toEqual([1, 1])
  await router.drain()
})

test('many keys leave room for other operations', () => {
  const { router } = setUp({ operationsMax: 10 })
  void router.getMany(Array(100).fill('a'), 5_000, () => undefined)
  expect(router.admission.tryAdmit(['a', 'b'], 'snapshot')).toMatchObject({ code: 'OVERLOADED' })
  expect(router.admission.tryAdmit('a', 'write')).toBeUndefined()
})
