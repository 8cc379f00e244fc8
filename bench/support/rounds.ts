import type { Flags } from './flags.ts'
import { median } from './summary.ts'

/**
 * V8 can take twenty seconds of load to optimize a node, and longer on a slow machine, so no fixed
 * warm-up is safe. The benchmarks repeat a measurement until its rate has stopped rising instead.
 */
export const ROUND_OPTIONS = {
  rounds: { help: 'rounds that count', default: 3, quick: 1 },
  'extra-rounds': { help: 'most rounds to wait for a steady rate', default: 9, quick: 0 },
}

export type RoundFlags = Flags<typeof ROUND_OPTIONS>

/** The figures of one round. Any others beside the rate must be numbers too. */
export interface Rate {
  perSec: number
}

/** Printed beside a figure whose rate had not stopped rising when its rounds ran out. */
export const NOT_STEADY = 'NOT STEADY'

/** A rate is still rising if its last rounds beat all earlier ones by more than this factor. */
export const RISE_MAX = 1.1
const EARLIER_ROUNDS_MIN = 2

/**
 * True if the last `count` rates are not clearly better than those before them. It compares the
 * best of each part, because a flush can halve the rate of any one round.
 */
export function hasStoppedRising(rates: readonly number[], count: number) {
  if (rates.length < count + EARLIER_ROUNDS_MIN) return false
  return Math.max(...rates.slice(-count)) <= RISE_MAX * Math.max(...rates.slice(0, -count))
}

/**
 * Repeats `measureRound`, which resolves to figures with a `perSec` for each subject, until all
 * their rates have stopped rising. Returns the rounds that count for each subject, and a `note`
 * that is {@link NOT_STEADY} if the limit came first. `flags` has the {@link ROUND_OPTIONS}.
 */
export async function repeatUntilSteady<Figures extends Rate>(
  measureRound: (round: number) => Figures[] | Promise<Figures[]>,
  { rounds: count, 'extra-rounds': extra }: RoundFlags,
) {
  if (!(count >= 1)) throw new Error('Use at least one of --rounds.')
  const rounds: Figures[][] = []
  for (;;) {
    rounds.push(await measureRound(rounds.length + 1))
    const bySubject = rounds[0]!.map((_, i) => rounds.map((round) => round[i]!))
    const rates = bySubject.map((all) => all.map(({ perSec }) => perSec))
    const isSteady = rates.every((some) => hasStoppedRising(some, count))
    if (isSteady || rounds.length >= count + extra) {
      return { counted: bySubject.map((all) => all.slice(-count)), note: isSteady ? undefined : NOT_STEADY }
    }
  }
}

/** Like {@link repeatUntilSteady}, for one subject. Returns each figure's median, and the note. */
export async function steadyMedians<Figures extends Rate>(
  measure: () => Figures | Promise<Figures>,
  flags: RoundFlags,
) {
  const { counted, note } = await repeatUntilSteady(async () => [await measure()], flags)
  return { ...mediansOf(counted[0]!), note }
}

export function mediansOf<Figures extends object>(rounds: readonly Figures[]) {
  const medianOf = (figure: string) => median(rounds.map((round) => round[figure as keyof Figures] as number))
  return Object.fromEntries(Object.keys(rounds[0]!).map((figure) => [figure, medianOf(figure)])) as Figures
}
