import { type Intent, TIMESTAMPS_PER_MS, type TransactionTable, type WriteGuard } from '@cordillera/ranges'
import type { ReadRequest } from '@cordillera/rpc'
import { expect, it } from 'vitest'
import { lastExpiryOf } from './last-expiry.js'

const SINCE = 1_000_000
const AT = SINCE + 100 * TIMESTAMPS_PER_MS

it.each<[WriteGuard, number]>([
  [{}, 0],
  [{ ttlMs: 99 }, AT],
  [{ ttlMs: 101 }, 0],
  [{ expiresAt: AT }, AT],
  [{ expiresAt: AT + 1 }, 0],
])('waits for an intent only if its value can expire in the pause: %o', async (guard, expiry) => {
  const intent = { mutation: { kind: 'put', key: 'a', value: new Uint8Array(), guard }, since: SINCE } as Intent
  const transactions = { intentsOf: (_key): readonly Intent[] => [intent] } as TransactionTable
  const request = { kind: 'read', keys: ['a'] as readonly string[], at: AT } as ReadRequest
  const store = { read: () => undefined, scan: () => expect.unreachable() }
  expect(await lastExpiryOf(request, store, transactions)).toBe(expiry)
})
