import { test } from 'vitest'
import { expectSuiteToPass } from './support/abstract-level.js'

test("abstract-level's own suite passes on an embedded node", () => expectSuiteToPass('embedded'))
