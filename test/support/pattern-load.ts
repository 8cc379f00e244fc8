import type { Cordillera } from 'cordillera'
import type { Simulation } from 'cordillera/simulate'
import {
  type Bound,
  BURST_CALLS,
  count,
  countAndAdd,
  type Mode,
  type Pattern,
  randomBelow,
  WORK_MS,
  type Work,
} from './transaction-patterns.ts'

/** Under load, this many callers run in loops for this long, unless the pattern has `arrivals`. */
const [CALLERS, LOOP_MS] = [32, 15_000]
const RUNS_MAX = 10
const SERIALIZABLE = { isolation: 'serializable' } as const

export interface Outcome {
  readonly errors: unknown[]
  commits: number
  /** The most runs of one call's function. */
  mostRuns: number
  slowestMs: number
}

const sleep = (ms: number): Promise<void> => new Promise((resolve) => setTimeout(resolve, ms))
const times = <T>(length: number, make: (i: number) => T): T[] => Array.from({ length }, (_, i) => make(i))
const vary = (ms: number, mode: Mode): number => (mode === 'uneven' ? randomBelow(2 * ms) : ms)

function workIn(mode: Mode): Work {
  return (ms = vary(WORK_MS, mode)) => sleep(ms)
}

/** Runs one row. Returns what happened, the row's bounds, and whether its invariant holds. */
export async function runPattern(sim: Simulation, pattern: Pattern, mode: Mode) {
  const clients = times(pattern.clients ?? 1, () => sim.connect())
  const db = clients[0]!
  for (const client of clients) await client.put('warm', 'up')
  const bounds = boundsOf(pattern, mode, await timeAlone(db, workIn(mode)))
  await pattern.prepare?.(db)

  const outcome: Outcome = { errors: [], commits: 0, mostRuns: 0, slowestMs: 0 }
  let calls = 0
  async function call(caller: number): Promise<void> {
    const act = pattern.act(calls++, workIn(mode))
    const signal = pattern.timeoutMs === undefined ? undefined : AbortSignal.timeout(pattern.timeoutMs)
    const startMs = Date.now()
    let runs = 0
    const countedAct: typeof act = (tx) => {
      outcome.mostRuns = Math.max(outcome.mostRuns, ++runs)
      return act(tx)
    }
    try {
      await clients[caller % clients.length]!.transaction(countedAct, { ...SERIALIZABLE, signal })
      outcome.commits++
    } catch (error) {
      if (!signal?.aborted) outcome.errors.push(error)
    }
    outcome.slowestMs = Math.max(outcome.slowestMs, Date.now() - startMs)
  }

  await Promise.all([runBackground(db, pattern), offerCalls(pattern, mode, call)])
  return { outcome, bounds, holds: await pattern.holds(db, outcome.commits) }
}

/**
 * By default, a burst ends within 1 s plus twice the time that its calls would take one after the
 * other. Under load, no call takes more than a third of the run, and callers in loops together
 * commit at least half as often as one of them would alone.
 */
function boundsOf(pattern: Pattern, mode: Mode, aloneMs: number) {
  const { burstCalls = BURST_CALLS, loopMs = LOOP_MS, arrivals } = pattern
  const {
    runsMax = RUNS_MAX,
    slowestMs = { burst: 1_000 + 2 * aloneMs * burstCalls, load: LOOP_MS / 3 },
    commitsMin = { burst: burstCalls, load: arrivals?.calls ?? loopMs / aloneMs / 2 },
  } = pattern
  const inMode = (bound: Bound): number =>
    typeof bound === 'number' ? bound : bound[mode === 'burst' ? 'burst' : 'load']
  return { runsMax, slowestMs: inMode(slowestMs), commitsMin: inMode(commitsMin) }
}

/** Returns the milliseconds that a transaction takes without competition. */
async function timeAlone(db: Cordillera<string, string>, work: Work): Promise<number> {
  const [startMs, samples] = [Date.now(), 10]
  for (let i = 0; i < samples; i++) {
    await db.transaction(async (tx) => {
      await count(tx, { prefix: 'alone/' })
      await work()
      await tx.put(`alone/${i}`, '')
    }, SERIALIZABLE)
  }
  return (Date.now() - startMs) / samples
}

async function runBackground(db: Cordillera<string, string>, { background }: Pattern): Promise<void> {
  if (background === undefined) return
  const { act } = countAndAdd(() => background.jobMs)
  // A job may fail, because one that outlasts a reservation cannot win against plain puts.
  const jobs = times(background.jobs, (i) => db.transaction(act(1e6 + i, workIn('steady')), SERIALIZABLE))
  const puts = times(background.puts, (i) => sleep(1_000 * i).then(() => db.put('p/seen', '')))
  await Promise.all([Promise.allSettled(jobs), ...puts])
}

async function offerCalls(pattern: Pattern, mode: Mode, call: (caller: number) => Promise<void>): Promise<void> {
  const { burstCalls = BURST_CALLS, loopMs = LOOP_MS, arrivals, background } = pattern
  if (mode === 'burst') {
    // The burst arrives just after the job's first loss.
    if (background !== undefined) await sleep(background.jobMs + 200)
    await Promise.all(times(burstCalls, call))
  } else if (arrivals !== undefined) {
    const started: Promise<void>[] = []
    for (let i = 0; i < arrivals.calls; i++) {
      started.push(call(i))
      await sleep(vary(arrivals.gapMs, mode))
    }
    await Promise.all(started)
  } else {
    const endMs = Date.now() + loopMs
    const loop = async (caller: number): Promise<void> => {
      while (Date.now() < endMs) {
        await call(caller)
        if (mode === 'uneven') await sleep(vary(WORK_MS, mode))
      }
    }
    await Promise.all(times(CALLERS, loop))
  }
}
