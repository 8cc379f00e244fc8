import { simulate } from 'cordillera/simulate'
import { expect, test } from 'vitest'
import { runPattern } from './support/pattern-load.ts'
import { type Mode, PATTERNS, type Pattern } from './support/transaction-patterns.ts'

/**
 * Runs every pattern of transactions on three calm simulated nodes. A change to the queues that
 * helps one pattern easily starves another, so run the whole table after such a change.
 * `CORDILLERA_SEEDS=1..10` runs other seeds.
 */

const MODES: readonly Mode[] = ['burst', 'steady', 'uneven']

/** CI runs these rows. All others are tagged as nightly. */
const IN_CI: Record<string, readonly Mode[]> = {
  'the next number': ['steady'],
  'transfers between ledgers': ['steady'],
  'a window up to now': ['uneven'],
  'a prefix for each call': ['steady'],
  'appends that overtake': ['steady'],
  'one append far ahead': ['steady'],
  '1 s beside quick calls': ['steady'],
  'a job of 1.5 s that loses to plain puts': ['steady'],
  'a job of 3.5 s that loses to plain puts': ['steady'],
  'jobs of 3 s that take turns': ['burst'],
} satisfies Partial<Record<keyof typeof PATTERNS, readonly Mode[]>>

for (const [name, pattern] of Object.entries<Pattern>(PATTERNS)) {
  for (const mode of pattern.modes ?? MODES) {
    const tags = IN_CI[name]?.includes(mode) ? [] : ['nightly']
    test(`${name} (${mode}) keeps its bounds`, { tags }, () =>
      simulate({ faults: [], seeds: '1', ranges: pattern.ranges ?? 1 }, async (sim) => {
        const { outcome, bounds, holds } = await runPattern(sim, pattern, mode)
        expect(holds, 'the invariant').toBe(true)
        expect(outcome.errors, 'the failed calls').toEqual([])
        expect(outcome.mostRuns, 'the most runs of one function').toBeLessThanOrEqual(bounds.runsMax)
        expect(outcome.slowestMs, 'the slowest call').toBeLessThanOrEqual(bounds.slowestMs)
        expect(outcome.commits, 'the commits').toBeGreaterThanOrEqual(bounds.commitsMin)
      }),
    )
  }
}
