import { type AdditionFailure, addToCounter, joinAdditions } from '../data/counter.js'
import type { AddMutation, Mutation } from './transaction-command.js'
import { guardedBy } from './write-guard.js'

/**
 * Joins a write and a later addition to the same key, because a command names each key once. The
 * result keeps the condition of the earlier one.
 */
export function foldMutation(earlier: Mutation, later: AddMutation): Mutation | AdditionFailure {
  if (earlier.kind === 'add') {
    const joined = joinAdditions(earlier, later)
    return joined === undefined ? 'not-an-integer' : { ...earlier, ...joined }
  }
  const { key, ttlMs } = later
  const value = addToCounter(earlier.kind === 'put' ? earlier : undefined, later)
  // After a delete, the addition creates the key, and so its time to live counts.
  const guard = earlier.kind === 'put' ? earlier.guard : { ...earlier.guard, ...guardedBy({ ttlMs }).guard }
  return typeof value === 'string' ? value : { kind: 'put', key, value, guard }
}
