import { Buffer } from 'node:buffer'
import { expect, test } from 'vitest'
import { EventType } from '../messages.js'
import { firstMessageWithPrevious } from './events.js'

test('a key that is restored where none existed has no previous value', async () => {
  const [key, value] = [Buffer.from('k'), Buffer.from('v')]
  const event = { type: EventType.PUT, kv: { key, value, createRevision: 5, modRevision: 90, version: 3, lease: 0n } }
  expect(await firstMessageWithPrevious([event], true, () => ({ get: async () => undefined }))).toEqual([event])
})
