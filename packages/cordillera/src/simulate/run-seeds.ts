import { inspect } from 'node:util'
import { badRequest } from '@cordillera/base'
import { checkOnlyOptions } from '@cordillera/database'
import { setTimeout as hostSetTimeout, invalidConfig, isError, messageOf } from '@cordillera/runtime'
import { FAULT_GROUPS } from './random-fault-injector.js'
import type { Scenario, SimulateOptions } from './simulation.js'
import { type Failure, type RunOptions, SimulationRun } from './simulation-run.js'

/** About one screen. The lines just before a failure matter most. */
const LINES_SHOWN_MAX = 40
/** With fewer nodes, a lost disk may hold the only durable copy of a write. */
const LOSS_NODES_MIN = 3

let current: SimulationRun | undefined

/**
 * Runs the scenario once for each seed, against a new cluster on virtual time. The seed also
 * controls the timers, clocks and randomness of Node.js, so a failure can be replayed.
 * This function is experimental, so any release may change it.
 *
 * Rejects with the error of the first seed that fails. Its message gains the seed and the faults.
 * Rejects with `BAD_REQUEST` for an invalid option. Rejects with `CONFIG_INVALID` if the timers are
 * already fake, or if this thread is running another simulation.
 */
export function simulate(scenario: Scenario): Promise<void>
export function simulate(options: SimulateOptions, scenario: Scenario): Promise<void>
export async function simulate(first: SimulateOptions | Scenario, second?: Scenario): Promise<void> {
  const [given, scenario] = typeof first === 'function' && second === undefined ? [{}, first] : [first, second]
  if (typeof scenario !== 'function') throw badRequest('the last argument of simulate() must be a function')
  const { firstSeed, lastSeed, ...options } = parseOptions(given as SimulateOptions)
  for (let seed = firstSeed; seed <= lastSeed; seed++) {
    const failure = await runAlone({ seed, ...options }, scenario)
    if (failure === undefined) continue
    throw withLines(failure.error, report(seed, failure, await runAlone({ seed, ...options }, scenario)))
  }
}

/**
 * A run replaces globals, so runs cannot overlap. One that waits in `outside()` may wait for ever,
 * and must not fail all later tests. So it gives way.
 */
async function runAlone(options: RunOptions, scenario: Scenario): Promise<Failure | undefined> {
  const overlap = 'two simulations ran in one thread; run such tests in sequence, and give them enough time to end'
  if (current !== undefined && !current.isOutside) throw invalidConfig(overlap)
  if (globalThis.setTimeout !== hostSetTimeout)
    throw invalidConfig('setTimeout is already replaced; turn fake timers off, because simulate() has its own')
  const run = new SimulationRun(options)
  current = run
  try {
    return await run.execute(scenario, () => {
      if (current !== run) throw invalidConfig(overlap)
    })
  } finally {
    if (current === run) current = undefined
  }
}

function parseOptions(options: SimulateOptions | null | undefined) {
  checkOnlyOptions('simulate()', ['seeds', 'nodes', 'ranges', 'faults', 'timeoutMs'], options)
  const { seeds = '1..10', nodes = 3, ranges = 4, timeoutMs = 600_000 } = options ?? {}
  checkWholeNumber('nodes', nodes, 15)
  checkWholeNumber('ranges', ranges, 256)
  checkWholeNumber('timeoutMs', timeoutMs, Number.MAX_SAFE_INTEGER)
  const possible = FAULT_GROUPS.filter((group) => group !== 'loss' || nodes >= LOSS_NODES_MIN)
  const faults = options?.faults ?? possible
  if (!Array.isArray(faults) || !faults.every((group) => possible.includes(group)))
    throw badRequest(`with nodes: ${nodes}, the option "faults" must be a list out of ${possible.join(', ')}`)
  const own = parseSeeds('the option "seeds"', seeds)
  const { CORDILLERA_SEEDS } = process.env
  return {
    nodes,
    ranges,
    faults,
    timeoutMs,
    ...(CORDILLERA_SEEDS ? parseSeeds('CORDILLERA_SEEDS', CORDILLERA_SEEDS) : own),
  }
}

function checkWholeNumber(name: string, value: number, max: number): void {
  if (!Number.isInteger(value) || value < 1 || value > max)
    throw badRequest(`the option "${name}" must be a whole number from 1 to ${max}`)
}

function parseSeeds(name: string, text: string): { firstSeed: number; lastSeed: number } {
  const [, first, last = first] = /^(\d{1,15})(?:\.\.(\d{1,15}))?$/.exec(text) ?? []
  if (Number(first) <= Number(last)) return { firstSeed: Number(first), lastSeed: Number(last) }
  throw badRequest(`${name} must be like "17" or "1..10", not ${inspect(text)}`)
}

function report(seed: number, failure: Failure, again: Failure | undefined): string[] {
  const { elapsedMs, faults, unknowns } = failure
  const heading = 'These calls ended with OUTCOME_UNKNOWN, so each may or may not have taken effect:'
  return [
    `Seed ${seed} failed after ${(elapsedMs / 1_000).toFixed(1)} virtual seconds. Run it alone: CORDILLERA_SEEDS=${seed}`,
    ...(unknowns.length === 0 ? [] : [heading, ...latest(unknowns, 'calls'), 'Faults:']),
    ...(faults.length === 0 ? ['  no faults'] : latest(faults, 'faults')),
    verdict(failure, again),
  ]
}

function latest(lines: readonly string[], noun: string): string[] {
  const hidden = lines.length - LINES_SHOWN_MAX
  const shown = lines.slice(-LINES_SHOWN_MAX).map((line) => `  ${line}`)
  return hidden > 0 ? [`  ${hidden} earlier ${noun}`, ...shown] : shown
}

function verdict(failure: Failure, again: Failure | undefined): string {
  if (failure.hasAwaitedRealWork)
    return 'The seed does not replay reliably, because the scenario awaited real I/O. Wrap that in sim.outside().'
  const isSame =
    again?.elapsedMs === failure.elapsedMs &&
    again.turns === failure.turns &&
    messageOf(again.error) === messageOf(failure.error)
  if (isSame) return 'A second run ended the same way.'
  const outcome = again === undefined ? 'passed' : 'ended differently'
  return `The seed did not replay: a second run ${outcome}. The usual causes are real I/O, and state left from an earlier run.`
}

/** Keeps the scenario's own error if it can, so that the test runner shows its diff. */
function withLines(thrown: unknown, lines: readonly string[]): Error {
  const text = isError(thrown) ? thrown.message : `The scenario threw ${inspect(thrown)}`
  const error = isError(thrown) && Object.isExtensible(thrown) ? thrown : new Error(text, { cause: thrown })
  const added = `\n\n${lines.join('\n')}\n`
  // Some runners print the stack instead of the message.
  const stack = String(error.stack).replace(/\n {4}at |$/, (frame) => added + frame)
  for (const [name, value] of Object.entries({ message: text.trimEnd() + added, stack }))
    Object.defineProperty(error, name, { value, writable: true, configurable: true })
  return error
}
