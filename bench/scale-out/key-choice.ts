/** The exponent of YCSB's Zipf distribution. */
const ZIPF_EXPONENT = 0.99
/** A prime, so multiplying by it permutes any smaller number of keys. */
const SCATTER = 2_654_435_761

const hexOf = (fraction, digits) =>
  Math.floor(fraction * 16 ** digits)
    .toString(16)
    .padStart(digits, '0')

/** The keys that exist before the load starts. They are evenly spaced, and sort like `index`. */
export function keyAt(index, keyCount) {
  return hexOf(index / keyCount, 8)
}

/** Returns a function that picks the key of the next request. */
export function keyChooser({ keys, keyCount }, random = Math.random) {
  if (keys === 'new') return () => hexOf(random(), 12)
  if (keys === 'uniform') return () => keyAt(Math.floor(random() * keyCount), keyCount)
  const totals = zipfTotals(keyCount)
  return () => {
    const drawn = random() * totals.at(-1)
    const rank = totals.findIndex((total) => total > drawn)
    // As in YCSB, the popular keys are not neighbours.
    return keyAt((rank * SCATTER) % keyCount, keyCount)
  }
}

/** The fraction of all requests that the most popular key gets. */
export function hottestFraction({ keys, keyCount }) {
  if (keys === 'new') return 0
  return 1 / (keys === 'uniform' ? keyCount : zipfTotals(keyCount).at(-1))
}

/** The running totals of the weights, from the most popular key on. */
function zipfTotals(keyCount) {
  let total = 0
  return Array.from({ length: keyCount }, (_, rank) => (total += (rank + 1) ** -ZIPF_EXPONENT))
}
