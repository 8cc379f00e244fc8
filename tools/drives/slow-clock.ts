/**
 * Sets this process's clock back, so that the clock cannot be what keeps versions and lock tokens
 * rising after a power cut. Import it before the library, which keeps the `Date.now` that it finds.
 */
const LAG_MS = 3_600_000

const { now } = Date
Date.now = () => now() - LAG_MS
