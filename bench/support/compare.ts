import { setTimeout as pause } from 'node:timers/promises'
import { mediansOf, repeatUntilSteady } from './rounds.js'
import { median, summariseRatios } from './summary.js'

/** Nodes that together use less than this many cores count as idle. */
const IDLE_CORES = 0.2

/**
 * Runs each load on all subjects back to back, until their rates are steady, and reverses their
 * order every round. Before that, every subject gets every load for `flags.warmup` seconds. So a
 * load that does lasting harm to a subject needs subjects of its own.
 *
 * Returns a row of medians for each load and subject. Its ratios compare with the first subject in
 * the same round. Loads throw if a request fails, so such a run has no results.
 */
export async function compare({ subjects, loads, flags, idleCores = IDLE_CORES, log = console.log }) {
  for (const load of loads) {
    log(`warm-up  ${load.name}`)
    for (const subject of subjects) await load.run(subject, { leadInSeconds: 0, seconds: flags.warmup })
  }
  const nodes = subjects.flatMap((subject) => subject.nodes)
  const timing = { leadInSeconds: flags.seconds / 4, seconds: flags.seconds }
  const rows = []
  for (const load of loads) {
    const { counted, note } = await repeatUntilSteady(async (round) => {
      const turns = []
      for (const subject of round % 2 === 1 ? subjects : [...subjects].reverse()) {
        await waitUntilIdle(nodes, undefined, idleCores)
        turns[subjects.indexOf(subject)] = await load.run(subject, timing)
      }
      log(`round ${round}  ${load.name}  ${turns.map(({ perSec }) => perSec.toFixed(0)).join('  ')}`)
      return turns
    }, flags)
    for (const [i, { name }] of subjects.entries()) {
      rows.push({ name: `${load.name} ${name}`, ...summarise(counted[i], counted[0]), note })
    }
  }
  return rows
}

function summarise(rounds, baseline) {
  if (rounds === baseline) return mediansOf(rounds)
  const ratios = (figure) => rounds.map((round, i) => round[figure] / baseline[i][figure])
  return {
    ...mediansOf(rounds),
    ...summariseRatios(ratios('perSec')),
    p50Ratio: median(ratios('p50Ms')),
    cpuRatio: median(ratios('cpuMicros')),
  }
}

/** Keeps one subject's flushes and compactions from slowing the next measurement. */
export async function waitUntilIdle(nodes, waitMsMax = 5_000, idleCores = IDLE_CORES) {
  const STEP_MS = 200
  for (let waitedMs = 0; nodes.length > 0 && waitedMs < waitMsMax; waitedMs += STEP_MS) {
    const before = cpuSecondsOfAll(nodes)
    await pause(STEP_MS)
    if (cpuSecondsOfAll(nodes) - before <= (idleCores * STEP_MS) / 1_000) return
  }
}

export function cpuSecondsOfAll(nodes) {
  return nodes.reduce((sum, node) => sum + node.cpuSeconds(), 0)
}
