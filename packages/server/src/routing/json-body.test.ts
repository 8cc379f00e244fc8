import { RebalancePlanRequestSchema } from '@cordillera/api'
import { expect, it } from 'vitest'
import { checkedBody } from './json-body.js'

it.each([
  [{ rangeSplitBytes: 4 }, /unknown member "rangeSplitBytes"; allowed members: replicas, /],
  [{ replicas: 'many' }, /replicas must be an integer/],
  [5, /set must be an object, not 5/],
])('names the fault of the nested object %j', (set, message) => {
  expect(() => checkedBody({ schema: RebalancePlanRequestSchema, examples: {} }, { set })).toThrow(message)
})
