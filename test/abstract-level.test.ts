import { test } from 'vitest'
import { expectSuiteToPass } from './support/abstract-level.ts'

test("abstract-level's own suite passes on an embedded node", () => expectSuiteToPass('embedded'))

// Each database of the suite starts a node of its own.
test("abstract-level's own suite passes in memory", { tags: 'nightly', timeout: 300_000 }, () =>
  expectSuiteToPass('memory'),
)
