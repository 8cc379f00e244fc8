import type { SeedOptions } from './workloads/read-options.js'

interface ShrinkDeps {
  /** Returns the number of faults drawn if the run fails, and undefined if it passes. */
  readonly tryRun: (options: SeedOptions) => Promise<{ readonly faultsDrawn: number } | undefined>
  readonly onSmaller: (options: SeedOptions) => void
}

/**
 * Returns the smallest failing run it can find, or `options` if they pass. It shortens the run,
 * then leaves out ever smaller groups of faults (Zeller and Hildebrandt, "Simplifying and Isolating
 * Failure-Inducing Input", TSE 2002). The result may fail for a different reason.
 */
export async function shrink(options: SeedOptions, deps: ShrinkDeps): Promise<SeedOptions> {
  const first = await deps.tryRun(options)
  if (first === undefined) return options
  let best = options
  let { faultsDrawn } = first
  const attempt = async (candidate: SeedOptions): Promise<boolean> => {
    const failed = await deps.tryRun(candidate)
    if (failed === undefined) return false
    best = candidate
    faultsDrawn = failed.faultsDrawn
    deps.onSmaller(candidate)
    return true
  }
  while (best.faultsMs > 500) {
    if (!(await attempt({ ...best, faultsMs: Math.floor(best.faultsMs / 2) }))) break
  }
  await leaveOut(best, faultsDrawn, attempt)
  if (best.ranges > 1) await attempt({ ...best, ranges: 1 })
  await attempt({ ...best, workload: { ...best.workload, clients: 2 } })
  await attempt({ ...best, workload: { ...best.workload, keys: 1 } })
  return best
}

type Attempt = (candidate: SeedOptions) => Promise<boolean>

async function leaveOut(options: SeedOptions, faultsDrawn: number, attempt: Attempt): Promise<void> {
  const all = Array.from({ length: faultsDrawn }, (_, i) => i)
  let kept = all.filter((i) => !options.faults.leftOut?.includes(i))
  const without = (out: ReadonlySet<number>): SeedOptions => {
    const leftOut = all.filter((i) => !kept.includes(i) || out.has(i))
    return { ...options, faults: { ...options.faults, leftOut } }
  }
  for (let size = Math.ceil(kept.length / 2); size >= 1; size = size === 1 ? 0 : Math.ceil(size / 2)) {
    for (let from = 0; from < kept.length;) {
      const out = new Set(kept.slice(from, from + size))
      if (await attempt(without(out))) kept = kept.filter((i) => !out.has(i))
      else from += size
    }
  }
}
