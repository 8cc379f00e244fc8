/** A node's weight is 1 by default. Machines of one cluster differ by far less than these limits. */
export const WEIGHT_MIN = 0.01
export const WEIGHT_MAX = 100
