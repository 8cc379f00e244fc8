/** Counts the matching items by binary search. They must all come before the other items. */
export function countWhile<T>(sorted: readonly T[], matches: (item: T) => boolean): number {
  let from = 0
  let to = sorted.length
  while (from < to) {
    const middle = (from + to) >>> 1
    if (matches(sorted[middle]!)) from = middle + 1
    else to = middle
  }
  return from
}
