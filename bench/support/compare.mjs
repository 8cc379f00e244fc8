import { setTimeout as pause } from 'node:timers/promises'
import { median, summariseRatios } from './summary.mjs'

/**
 * Runs each load on all subjects back to back, and reverses their order every round. Before the
 * first round, every subject gets every load once, as a warm-up. So a load that does lasting harm
 * to a subject needs subjects of its own.
 *
 * Returns a row of medians for each load and subject. Its ratios compare with the first subject in
 * the same round. Loads throw if a request fails, so such a run has no results.
 */
export async function compare({ subjects, loads, rounds, seconds, warmupSeconds, log = console.log }) {
  for (const load of loads) {
    log(`warm-up  ${load.name}`)
    for (const subject of subjects) await load.run(subject, { leadInSeconds: 0, seconds: warmupSeconds })
  }
  const results = loads.map(() => new Map(subjects.map((subject) => [subject, []])))
  const leadInSeconds = Math.min(1, seconds / 2)
  for (let round = 1; round <= rounds; round++) {
    for (const [i, load] of loads.entries()) {
      for (const subject of round % 2 === 1 ? subjects : [...subjects].reverse()) {
        await waitUntilIdle(subjects.flatMap(({ nodes }) => nodes))
        results[i].get(subject).push(await load.run(subject, { leadInSeconds, seconds }))
      }
      log(`round ${round}  ${load.name}`)
    }
  }
  return loads.flatMap((load, i) =>
    subjects.map((subject) => ({
      name: `${load.name} ${subject.name}`,
      ...summarise(results[i].get(subject), results[i].get(subjects[0])),
    })),
  )
}

function summarise(rounds, baseline) {
  const medians = Object.keys(rounds[0]).map((figure) => [figure, median(rounds.map((round) => round[figure]))])
  if (rounds === baseline) return Object.fromEntries(medians)
  const ratios = (figure) => rounds.map((round, i) => round[figure] / baseline[i][figure])
  return {
    ...Object.fromEntries(medians),
    ...summariseRatios(ratios('perSec')),
    p50Ratio: median(ratios('p50Ms')),
    cpuRatio: median(ratios('cpuMicros')),
  }
}

/** Keeps one subject's flushes and compactions from slowing the next measurement. */
export async function waitUntilIdle(nodes, waitMsMax = 5_000) {
  const STEP_MS = 200
  const IDLE_CORES = 0.2
  for (let waitedMs = 0; nodes.length > 0 && waitedMs < waitMsMax; waitedMs += STEP_MS) {
    const before = cpuSecondsOfAll(nodes)
    await pause(STEP_MS)
    if (cpuSecondsOfAll(nodes) - before <= (IDLE_CORES * STEP_MS) / 1_000) return
  }
}

export function cpuSecondsOfAll(nodes) {
  return nodes.reduce((sum, node) => sum + node.cpuSeconds(), 0)
}
