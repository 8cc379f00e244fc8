import { InvariantViolation } from '../assert.js'

/**
 * States that two constant durations only work in this order. Call it beside them, below a comment
 * with the reason. Every test that loads the module runs the check. The annotation lets the bundler
 * drop nearly all calls from the published package and the console.
 */
/* @__NO_SIDE_EFFECTS__ */
export function assertShorter(shorter: number, longer: number): void {
  if (!(shorter < longer)) throw new InvariantViolation(`the duration ${shorter} must be shorter than ${longer}`)
}
