import { Zipf } from './zipf.mjs'

/**
 * The core workloads from Cooper et al., "Benchmarking Cloud Serving Systems with YCSB", SoCC 2010.
 * With `zipfian` the hot records are scattered. With `latest` they are the newest ones.
 */
export const WORKLOADS = {
  A: { shares: { read: 0.5, update: 0.5 }, records: 'zipfian' },
  B: { shares: { read: 0.95, update: 0.05 }, records: 'zipfian' },
  C: { shares: { read: 1 }, records: 'zipfian' },
  D: { shares: { read: 0.95, insert: 0.05 }, records: 'latest' },
  E: { shares: { scan: 0.95, insert: 0.05 }, records: 'zipfian' },
  F: { shares: { read: 0.5, modify: 0.5 }, records: 'zipfian' },
}

/** Scan lengths are uniform from 1 to this limit. */
const SCAN_RECORDS_MAX = 100
const EXPONENT = 0.99

/** Draws the operations and records of a workload. */
export class Chooser {
  /** The number of records. The caller raises it after an insert. */
  count
  #shares
  #isLatest
  #ranks

  constructor(workload, count) {
    const { shares, records } = WORKLOADS[workload]
    this.count = count
    this.#shares = Object.entries(shares)
    this.#isLatest = records === 'latest'
    this.#ranks = new Zipf(count, EXPONENT)
  }

  operation() {
    let at = Math.random()
    for (const [operation, share] of this.#shares) {
      at -= share
      if (at < 0) return operation
    }
    return this.#shares[0][0]
  }

  /** Returns the number of an existing record. */
  record() {
    const rank = this.#ranks.draw()
    return this.#isLatest ? this.count - 1 - rank : rank
  }

  scanRecords() {
    return 1 + Math.floor(Math.random() * SCAN_RECORDS_MAX)
  }
}
