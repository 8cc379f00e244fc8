import { test } from 'vitest'
import { expectSuiteToPass } from './support/abstract-level.js'

/** Each database of the suite starts a node of its own, which takes too long for `npm test`. */
test("abstract-level's own suite passes in memory", { timeout: 300_000 }, () => expectSuiteToPass('memory'))
