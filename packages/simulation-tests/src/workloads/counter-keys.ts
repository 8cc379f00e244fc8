import type { Key } from '@cordillera/base'
import { keyspacePrefix } from '@cordillera/ranges'

/** A separate keyspace keeps the events out of other clients' scans. */
export const METERED = keyspacePrefix('metered')
/** Each tenant's prefix is followed by its events and then its counters. */
export const TENANTS: readonly Key[] = ['a/', 'b/', 'c/'].map((name) => METERED + name)
/** Counters that never expire. */
export const TOTALS: readonly Key[] = TENANTS.map((tenant) => `${tenant}total`)
/** Counters that expire, as those of a rate limiter do. */
export const WINDOWS: readonly Key[] = TENANTS.map((tenant) => `${tenant}window`)
/** Holds a word, so a call that adds to it must fail as a whole. */
export const NO_COUNTER: Key = `${TENANTS[1]}word`
/** Splits at these keys part tenants, events and counters in every way. */
export const COUNTER_SPLIT_KEYS: readonly Key[] = [...TENANTS.slice(1), ...TOTALS, ...WINDOWS]

/** The keyspace of the counters with bounds. */
export const STOCKED = keyspacePrefix('stocked')
/** Each counter is followed by the receipts of some transfers. */
export const STOCKS: readonly Key[] = ['a', 'b', 'c', 'd'].map((name) => STOCKED + name)
