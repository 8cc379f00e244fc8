import { expect, test } from 'vitest'
import { explore } from './explore.js'
import { BROKEN_RULES } from './planted-bugs.js'

// The searches with three ballots run in `report/page.test.ts`, which checks their results.

test('two ballots never choose two values, and each can choose its own', () => {
  expect(explore(2)).toMatchObject({ violation: undefined, choosable: new Set(['v1', 'v2']) })
})

test('two ballots are too few to show that the highest vote must win', () => {
  const rules = BROKEN_RULES.find(({ name }) => name.includes('not the highest'))!
  expect(explore(2, rules).violation).toBeUndefined()
})
