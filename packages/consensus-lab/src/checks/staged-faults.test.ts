import { expect, test } from 'vitest'
import { BROKEN_PROTOCOLS } from './planted-bugs.js'
import { breaksAgreement } from './staged-faults.js'

test.each(BROKEN_PROTOCOLS)('a staged fault tells $name from correct code', async (bug) => {
  for (let seed = 1; seed <= 5; seed++) {
    expect(await breaksAgreement(bug, bug.fault, seed), `seed ${seed}`).toBe(true)
    expect(await breaksAgreement(bug.original, bug.fault, seed), `seed ${seed}`).toBe(false)
  }
})
