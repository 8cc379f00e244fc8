/** A claim holds, is broken, or is untested if the run could not have broken it. */

/** Returns `{ claim, verdict, detail }`. The claim is untested if `value` is undefined. */
export function atMost(claim, value, bound, what) {
  return judge(claim, value, value <= bound, `${what} (at most ${bound})`)
}

export function atLeast(claim, value, bound, what) {
  return judge(claim, value, value >= bound, `${what} (at least ${bound})`)
}

function judge(claim, value, holds, what) {
  if (value === undefined) return { claim, verdict: 'untested', detail: 'too few samples' }
  return { claim, verdict: holds ? 'holds' : 'broken', detail: `${format(value)} ${what}` }
}

export function format(value) {
  return String(Number(value.toPrecision(3)))
}

export function printClaims(claims) {
  for (const { claim, verdict, detail } of claims) console.log(`${verdict.padEnd(8)}  ${claim}: ${detail}`)
}

export function verdictsOf(claims) {
  return Object.fromEntries(claims.map(({ claim, verdict }) => [claim, verdict]))
}

export function exitCodeOf(claims) {
  return claims.some(({ verdict }) => verdict === 'broken') ? 1 : 0
}
