import { expect, test } from 'vitest'
import { OutcomeCounter, SKIPPED } from './outcome-counter.ts'

test('a tally counts skipped steps apart, and failures by their code', () => {
  const tally = new OutcomeCounter()
  tally.onSuccess()
  for (const code of ['CONFLICT', SKIPPED, 'UNAVAILABLE', SKIPPED, 'UNAVAILABLE', undefined])
    tally.onError({ code, message: 'why' })
  expect(tally.row()).toMatchObject({ successes: 1, skipped: 2, failures: '2 UNAVAILABLE, 1 CONFLICT, 1 no code' })
})
