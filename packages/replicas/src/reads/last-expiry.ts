import { isPromise, keyAfter, type Version } from '@cordillera/base'
import { expiryOfPut, type Intent, isExpired, type ScanPlan, type TransactionTable } from '@cordillera/ranges'
import type { ReadRequest, ScanRequest } from '@cordillera/rpc'
import type { StateStore } from '@cordillera/storage'

type Store = Pick<StateStore, 'read' | 'scan'>

/**
 * The latest expiry among the values that a read would find expired, or 0 if it finds none. It
 * looks only at the newest versions, so nothing may be written meanwhile.
 */
export async function lastExpiryOf(
  request: ReadRequest | ScanRequest,
  store: Store,
  transactions: TransactionTable,
): Promise<Version> {
  const intents: Intent[] = []
  if (request.kind === 'read') for (const key of request.keys) intents.push(...transactions.intentsOf(key))
  else transactions.forEachIntentWithin(request, (intent) => void intents.push(intent))
  if (intents.some((intent) => mayExpireBy(intent, request.at))) return request.at
  if (request.kind === 'scan') return lastExpiryOfPage(request, store, transactions)
  let last: Version = 0
  for (const key of request.keys) {
    const reading = store.read(key)
    const found = isPromise(reading) ? await reading : reading
    if (found?.expiresAt !== undefined && isExpired(found, request.at)) last = Math.max(last, found.expiresAt)
  }
  return last
}

/** The expiry can depend on a commit version that only another range knows, but that is above `since`. */
export function mayExpireBy({ mutation: { guard }, since }: Intent, at: Version): boolean {
  const earliest = expiryOfPut(since, guard?.ttlMs, guard?.expiresAt)
  return earliest !== undefined && earliest <= at
}

/** Reads on until the live entries overfill the page, because the scan then stops too. */
async function lastExpiryOfPage(plan: ScanPlan, store: Store, transactions: TransactionTable): Promise<Version> {
  let { start, end } = plan
  let last: Version = 0
  let count = 0
  let bytes = 0
  for (;;) {
    const { entries, more } = await store.scan({ ...plan, start, end, at: 0, limit: plan.limit + 1 })
    for (const entry of entries) {
      if (entry.expiresAt !== undefined && isExpired(entry, plan.at)) last = Math.max(last, entry.expiresAt)
      // The scan may not see this entry, if it is too new or an intent deletes it.
      else if (entry.version <= plan.at && transactions.intentsOf(entry.key).length === 0) {
        bytes += entry.key.length + entry.value.length
        if (++count > plan.limit || (count > 1 && bytes > plan.bytesMax)) return last
      }
    }
    if (!more) return last
    if (plan.reverse) end = entries.at(-1)!.key
    else start = keyAfter(entries.at(-1)!.key)
  }
}
