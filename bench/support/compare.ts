import { setTimeout as pause } from 'node:timers/promises'
import type { Timing } from './latencies.ts'
import { mediansOf, type Rate, type RoundFlags, repeatUntilSteady } from './rounds.ts'
import { median, summariseRatios } from './summary.ts'

/** Nodes that together use less than this many cores count as idle. */
const IDLE_CORES = 0.2

export interface CpuUser {
  cpuSeconds(): number
}

export interface Load<Subject, Figures> {
  name: string
  run: (subject: Subject, timing: Timing) => Figures | Promise<Figures>
}

interface Comparison<Subject, Figures> {
  subjects: readonly Subject[]
  loads: readonly Load<NoInfer<Subject>, Figures>[]
  flags: RoundFlags & { warmup: number; seconds: number }
  idleCores?: number
  log?: (line: string) => void
}

type Compared = Rate & { p50Ms?: number; cpuMicros?: number }
type Ratios = Partial<Record<'ratio' | 'ratioMin' | 'ratioMax' | 'p50Ratio' | 'cpuRatio', number>>
export type Row<Figures> = Figures & Ratios & { name: string; note: string | undefined }

/**
 * Runs each load on all subjects back to back, until their rates are steady, and reverses their
 * order every round. Before that, every subject gets every load for `flags.warmup` seconds. So a
 * load that does lasting harm to a subject needs subjects of its own.
 *
 * Returns a row of medians for each load and subject. Its ratios compare with the first subject in
 * the same round. Loads throw if a request fails, so such a run has no results.
 */
export async function compare<Subject extends { name: string; nodes: readonly CpuUser[] }, Figures extends Compared>({
  subjects,
  loads,
  flags,
  idleCores = IDLE_CORES,
  log = console.log,
}: Comparison<Subject, Figures>) {
  for (const load of loads) {
    log(`warm-up  ${load.name}`)
    for (const subject of subjects) await load.run(subject, { leadInSeconds: 0, seconds: flags.warmup })
  }
  const nodes = subjects.flatMap((subject) => subject.nodes)
  const timing = { leadInSeconds: flags.seconds / 4, seconds: flags.seconds }
  const rows: Row<Figures>[] = []
  for (const load of loads) {
    const { counted, note } = await repeatUntilSteady(async (round) => {
      const turns: Figures[] = []
      for (const subject of round % 2 === 1 ? subjects : [...subjects].reverse()) {
        await waitUntilIdle(nodes, undefined, idleCores)
        turns[subjects.indexOf(subject)] = await load.run(subject, timing)
      }
      log(`round ${round}  ${load.name}  ${turns.map(({ perSec }) => perSec.toFixed(0)).join('  ')}`)
      return turns
    }, flags)
    for (const [i, { name }] of subjects.entries()) {
      rows.push({ name: `${load.name} ${name}`, ...summarise(counted[i]!, counted[0]!), note })
    }
  }
  return rows
}

function summarise<Figures extends Compared>(rounds: Figures[], baseline: Figures[]) {
  if (rounds === baseline) return mediansOf(rounds)
  const ratios = (figure: keyof Compared) =>
    rounds.map((round, i) => Number(round[figure]) / Number(baseline[i]![figure]))
  return {
    ...mediansOf(rounds),
    ...summariseRatios(ratios('perSec')),
    p50Ratio: median(ratios('p50Ms')),
    cpuRatio: median(ratios('cpuMicros')),
  }
}

/** Keeps one subject's flushes and compactions from slowing the next measurement. */
export async function waitUntilIdle(nodes: readonly CpuUser[], waitMsMax = 5_000, idleCores = IDLE_CORES) {
  const STEP_MS = 200
  for (let waitedMs = 0; nodes.length > 0 && waitedMs < waitMsMax; waitedMs += STEP_MS) {
    const before = cpuSecondsOfAll(nodes)
    await pause(STEP_MS)
    if (cpuSecondsOfAll(nodes) - before <= (idleCores * STEP_MS) / 1_000) return
  }
}

export function cpuSecondsOfAll(nodes: readonly CpuUser[]) {
  return nodes.reduce((sum, node) => sum + node.cpuSeconds(), 0)
}
