import { type Mutation, PART_LIMITS, valueLengthOf } from '@cordillera/ranges'

/** Cuts a list into parts within `PART_LIMITS`. A larger item gets a part of its own. */
export function* partsOf<Item>(items: readonly Item[], bytesOf: (item: Item) => number): Generator<readonly Item[]> {
  let from = 0
  let bytes = 0
  for (let i = 0; i < items.length; i++) {
    const itemBytes = bytesOf(items[i]!)
    if (i > from && (i - from === PART_LIMITS.operationsMax || bytes + itemBytes > PART_LIMITS.bytesMax)) {
      yield items.slice(from, i)
      from = i
      bytes = 0
    }
    bytes += itemBytes
  }
  yield from === 0 ? items : items.slice(from)
}

/** Includes the prefix of the keyspace. */
export function storedBytesOf(mutation: Mutation): number {
  return mutation.key.length + valueLengthOf(mutation)
}

/** Every intent names the first key as its primary key, so a short one saves space. */
export function moveShortestKeyFirst(mutations: Mutation[]): void {
  let at = 0
  for (let i = 1; i < mutations.length; i++) {
    const { kind, key } = mutations[i]!
    // A client needs write access to the primary key.
    if (kind !== 'check' && key.length < mutations[at]!.key.length) at = i
  }
  const first = mutations[0]!
  mutations[0] = mutations[at]!
  mutations[at] = first
}
