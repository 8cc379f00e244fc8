import { invalidConfig } from '../errors.js'

const UNIT_MS = { ms: 1, s: 1_000, m: 60_000, h: 3_600_000, d: 86_400_000 }

/** Parses `500ms`, `60s`, `5m`, `1h` or `90d`. A number without a unit counts seconds. */
export function parseDurationMs(flag: string, text: string): number {
  const [, amount, unit = 's'] = /^(\d{1,9}(?:\.\d+)?)(ms|s|m|h|d)?$/.exec(text) ?? []
  if (amount === undefined) throw invalidConfig(`${flag} must be a duration like 500ms, 60s or 5m, not "${text}"`)
  return Math.round(Number(amount) * UNIT_MS[unit as keyof typeof UNIT_MS])
}
