import type { Key, Version } from '@cordillera/base'
import type { CounterReading } from './counter-checker.js'

export interface StockLimits {
  /** What each store holds before the first transfer. */
  readonly initial: number
  /** No transfer may leave more than this, or less than 0. */
  readonly capacity: number
}

export interface Transfer {
  readonly from: Key
  readonly to: Key
  readonly amount: number
}

export interface CommittedTransfer extends Transfer {
  readonly version: Version
}

/** A transfer that failed at a bound of `key`, in a call that lasted no longer than these versions. */
export interface BoundVerdict extends Transfer {
  readonly key: Key
  readonly after: Version
  readonly before: Version
}

/**
 * Replays the transfers in the order of their versions. No stock may leave its bounds, each reading
 * must be the stock at its version, and each verdict must be right at some moment of its call.
 */
export function checkStocks(
  { initial, capacity }: StockLimits,
  transfers: readonly CommittedTransfer[],
  readings: readonly CounterReading[],
  verdicts: readonly BoundVerdict[],
): string | undefined {
  const histories = new Map<Key, { version: Version; stock: number }[]>()
  const historyOf = (key: Key) => histories.getOrInsertComputed(key, () => [{ version: 0, stock: initial }])
  const stockAt = (key: Key, at: Version): number => historyOf(key).findLast(({ version }) => version <= at)!.stock
  const isBeyond = (stock: number): boolean => stock < 0 || stock > capacity
  for (const transfer of transfers.toSorted((a, b) => a.version - b.version)) {
    const { version } = transfer
    for (const key of [transfer.from, transfer.to]) {
      const stock = stockAt(key, version) + changeOf(transfer, key)
      if (isBeyond(stock)) return `the transfer at ${version} left ${stock} in ${JSON.stringify(key)}`
      historyOf(key).push({ version, stock })
    }
  }
  for (const { key, at, value } of readings)
    if (value !== stockAt(key, at)) return `at ${at}, ${JSON.stringify(key)} is ${value} instead of ${stockAt(key, at)}`
  const unearned = verdicts.find((verdict) => {
    const { key, after, before } = verdict
    const later = historyOf(key).filter(({ version }) => version > after && version < before)
    const stocks = [stockAt(key, after), ...later.map(({ stock }) => stock)]
    return !stocks.some((stock) => isBeyond(stock + changeOf(verdict, key)))
  })
  return unearned && `no moment of its call explains the verdict ${JSON.stringify(unearned)}`
}

function changeOf({ from, to, amount }: Transfer, key: Key): number {
  return key === from ? -amount : key === to ? amount : 0
}
