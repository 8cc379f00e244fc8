import { addToCounter } from '../data/counter.js'
import { isCounter } from '../limits.js'
import type { AddMutation, Mutation } from './transaction-command.js'
import { guardedBy } from './write-guard.js'

/**
 * Joins a write and a later addition to the same key, because a command names each key once. The
 * result keeps the condition of the earlier one. Returns undefined if the sum is no counter.
 */
export function foldMutation(earlier: Mutation, { key, by, ttlMs }: AddMutation): Mutation | undefined {
  if (earlier.kind === 'add') return isCounter(earlier.by + by) ? { ...earlier, by: earlier.by + by } : undefined
  const value = addToCounter(earlier.kind === 'put' ? earlier : undefined, by)
  // After a delete, the addition creates the key, and so its time to live counts.
  const guard = earlier.kind === 'put' ? earlier.guard : { ...earlier.guard, ...guardedBy({ ttlMs }).guard }
  return value && { kind: 'put', key, value, guard }
}
