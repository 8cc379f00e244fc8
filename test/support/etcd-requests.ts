import type { Random } from '@cordillera/base'

/** Go sorts up to twelve elements stably, so ties come back in key order. */
export const KEYS = ['\x00', 'a', 'a\x00', 'a/1', 'a/2', 'b', 'c', 'm', 'n', 'z', '\xff', '\xff\xff'].map(bytes)
const VALUES = ['', '0', '1', '10', '\xff', 'v'.repeat(300)].map(bytes)
const LEASES = [1n, 2n, -5n, 2n ** 63n - 1n]
const NO_END = bytes('\x00')
/** Beyond the revisions of both stores. */
const FUTURE = 2 ** 52

/** Random requests over a few keys, some of them invalid. Revisions are in etcd's numbers. */
export class EtcdRequestGenerator {
  readonly #random: Random
  /** The test keeps these up to date. */
  revision = 1
  compactionMax = 1

  constructor(random: Random) {
    this.#random = random
  }

  next() {
    const id = this.pick(LEASES)
    const kind = this.#random.below(100)
    if (kind < 25) return ['range', this.#range()] as const
    if (kind < 45) return ['put', this.#put(false)] as const
    if (kind < 50) return ['deleteRange', { ...this.#keys(), prevKv: this.#oneIn(2) }] as const
    if (kind < 78) return ['txn', this.#txn(2)] as const
    if (kind < 86) return ['txn', this.#compareAndPut()] as const
    if (kind < 88) return ['compact', { revision: this.#revisionUpTo(this.compactionMax) }] as const
    if (kind < 93) return ['leaseGrant', { id, ttl: this.pick([3_600, 7_200, 7_200, 1e10]) }] as const
    if (kind < 95) return ['leaseRevoke', { id }] as const
    if (kind < 96) return ['leaseKeepAlive', { id }] as const
    if (kind < 99) return ['leaseTimeToLive', { id, keys: !this.#oneIn(4) }] as const
    return ['leaseLeases', {}] as const
  }

  /** Unless its range is empty, it covers one of {@link KEYS}. */
  watch(startRevision: number) {
    const filters: number[] = this.pick([[], [], [0], [1]])
    return { ...this.#keys(), startRevision, filters, prevKv: this.#oneIn(2) }
  }

  pick<T>(choices: readonly T[]): T {
    return choices[this.#random.below(choices.length)]!
  }

  #range(): object {
    const filter = () => (this.#oneIn(8) ? this.#revisionUpTo(this.revision) : 0)
    const [sortOrder, sortTarget] = [this.#random.below(3), this.#oneIn(2) ? 0 : this.#random.below(5)]
    return {
      ...this.#keys(),
      sortOrder,
      sortTarget,
      // With a target but no order, etcd applies the limit before it sorts.
      limit: sortOrder === 0 && sortTarget !== 0 ? 0 : this.pick([0, 0, 1, 2, 5, -1]),
      revision: this.#oneIn(4) ? this.#revisionUpTo(this.pick([this.revision, this.compactionMax])) : 0,
      serializable: this.#oneIn(4),
      keysOnly: this.#oneIn(5),
      countOnly: this.#oneIn(8),
      minModRevision: filter(),
      maxModRevision: filter(),
      minCreateRevision: filter(),
      maxCreateRevision: filter(),
    }
  }

  #put(isInTxn: boolean): object {
    const [ignoreValue, ignoreLease] = [this.#oneIn(12), this.#oneIn(12)]
    return {
      key: this.#key(),
      value: ignoreValue && !this.#oneIn(8) ? bytes('') : this.pick(VALUES),
      // If key and lease are both missing, etcd blames the key in a Txn, but the lease in a Put.
      lease: (isInTxn || !ignoreValue) && this.#oneIn(ignoreLease ? 8 : 3) ? this.pick(LEASES) : 0n,
      prevKv: this.#oneIn(2),
      ignoreValue,
      ignoreLease,
    }
  }

  #compareAndPut(): object {
    const key = this.#key()
    return {
      compare: [{ key: this.#oneIn(3) ? this.#key() : key, target: 2, modRevision: this.pick([0, this.revision]) }],
      success: [{ requestPut: { key, value: this.pick(VALUES) } }],
      failure: [{ requestRange: { key } }],
    }
  }

  /** It avoids the overlaps of puts and deletes that etcd fails to refuse. */
  #txn(depth: number): object {
    const branch = (): object[] => {
      let mayNest = depth > 0
      return this.#upTo(4, () => {
        const kind = this.#random.below(10)
        if (this.#oneIn(300)) return {}
        if (kind < 4) return { requestPut: this.#put(true) }
        if (kind < 5) {
          const [key, rangeEnd] = [this.#key(), this.pick(KEYS.slice(1))]
          const isRange = Buffer.compare(key, rangeEnd) < 0
          return { requestDeleteRange: { key, ...(isRange && { rangeEnd }), prevKv: this.#oneIn(2) } }
        }
        if (kind < 8 || !mayNest) return { requestRange: this.#range() }
        mayNest = false
        return { requestTxn: this.#txn(depth - 1) }
      })
    }
    const compare = this.#upTo(this.#oneIn(100) ? 200 : 2, () => this.#compare())
    return { compare, success: branch(), failure: branch() }
  }

  #compare(): object {
    const revision = this.#oneIn(3) ? 0 : this.#revisionUpTo(this.revision)
    const operands = [
      { version: this.#random.below(4) },
      { createRevision: revision },
      { modRevision: revision },
      { value: this.pick(VALUES) },
      { lease: this.pick([0n, ...LEASES]) },
    ]
    const target = this.#random.below(operands.length)
    const operand = this.#oneIn(20) ? this.pick(operands) : operands[target]
    return { ...this.#keys(), result: this.#random.below(4), target, ...operand }
  }

  #keys(): { key: Buffer; rangeEnd: Buffer } {
    return { key: this.#key(), rangeEnd: this.pick([bytes(''), NO_END, this.pick(KEYS)]) }
  }

  #key(): Buffer {
    return this.#oneIn(300) ? bytes('') : this.pick(KEYS)
  }

  #revisionUpTo(newest: number): number {
    return this.#oneIn(20) ? FUTURE : Math.max(1, newest - this.#random.below(12))
  }

  #upTo<T>(most: number, make: () => T): T[] {
    return Array.from({ length: this.#random.below(most + 1) }, make)
  }

  #oneIn(cases: number): boolean {
    return this.#random.below(cases) === 0
  }
}

function bytes(text: string): Buffer {
  return Buffer.from(text, 'latin1')
}
