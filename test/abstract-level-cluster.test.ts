import { describe, test } from 'vitest'
import { expectSuiteToPass } from './support/abstract-level.ts'

describe("abstract-level's own suite passes", { timeout: 300_000 }, () => {
  test('on a cluster of three nodes in one process', { tags: 'nightly' }, () => expectSuiteToPass('members'))
  test('on a client of three processes', () => expectSuiteToPass('connect'))
})
