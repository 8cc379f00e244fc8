import timers from 'node:timers'

/**
 * The real timers and clocks, taken once at import. An application's tests may replace the global
 * ones with fakes, and the database must keep running. Library code uses only these.
 */
export const setTimeout = real(timers, 'setTimeout')
export const clearTimeout = real(timers, 'clearTimeout')
export const setInterval = real(timers, 'setInterval')
export const clearInterval = real(timers, 'clearInterval')
export const setImmediate = real(timers, 'setImmediate')
const performance = real(globalThis, 'performance')
/** Sinon hides the real method behind a property of the object. Bun has only that property. */
export const monotonicMs: () => number = (Object.getPrototypeOf(performance).now ?? performance.now).bind(performance)
export const wallMs = real(globalThis, 'Date').now

export function delay(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms))
}

/** Sinon, Jest and Vitest may install fakes before the import. Their clock keeps the originals. */
function real<Host, Name extends keyof Host & string>(host: Host, name: Name): Host[Name] {
  const { clock } = host[name] as { clock?: Record<string, Host[Name]> }
  return clock?.[`_${name}`] ?? host[name]
}
