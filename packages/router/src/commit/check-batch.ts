import { badRequest, type Clock, type Key, nextTurn } from '@cordillera/base'
import { type BatchLimits, isConditional, type Mutation, userKeyBytes, valueLengthOf } from '@cordillera/ranges'
import { refuseBatch, refuseKey, refusePut } from '../dispatch/refusals.js'
import { partsOf, storedBytesOf } from './batch-parts.js'

/** Validates a batch. Keeps the last mutation of each key, in order of first appearance. */
export function checkBatch(mutations: readonly Mutation[]): Mutation[] {
  const distinct = new Map<Key, Mutation>()
  for (const mutation of mutations) add(distinct, mutation)
  return [...distinct.values()]
}

/** Like {@link checkBatch}, but enforces `limits` and yields to the event loop between parts. */
export async function checkLargeBatch(
  mutations: readonly Mutation[],
  limits: BatchLimits,
  clock: Clock,
): Promise<Mutation[]> {
  const distinct = new Map<Key, Mutation>()
  let operations = 0
  let bytes = 0
  for (const part of partsOf(mutations, storedBytesOf)) {
    for (const mutation of part) {
      add(distinct, mutation)
      // The checks that validate a transaction's reads are not the user's operations.
      if (mutation.kind === 'check' && mutation.guard?.ifVersion === undefined) continue
      operations++
      bytes += userKeyBytes(mutation.key) + valueLengthOf(mutation)
    }
    const refusal = refuseBatch(operations, bytes, limits)
    if (refusal !== undefined) throw refusal
    await nextTurn(clock)
  }
  return [...distinct.values()]
}

function add(distinct: Map<Key, Mutation>, mutation: Mutation): void {
  const { key } = mutation
  const refusal =
    refuseKey(key.length) ?? (mutation.kind === 'put' ? refusePut(key, valueLengthOf(mutation)) : undefined)
  if (refusal !== undefined) throw refusal
  if (mutation.kind === 'check' && distinct.has(key)) {
    throw badRequest('a checked key occurs twice in the batch; put ifVersion on its write instead')
  }
  const before = distinct.get(key)?.guard
  if (before !== undefined && isConditional(before)) {
    throw badRequest('a key with a condition is written again in the same batch')
  }
  distinct.set(key, mutation)
}
