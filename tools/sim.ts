import { parseArgs } from 'node:util'
import { PROFILES, turnsBy } from '@cordillera/simulator'
import { runSeed, type SeedReport } from '#simulation-tests/run-seed.js'
import { drawOptions } from '#simulation-tests/seed-options.js'
import { shrink } from '#simulation-tests/shrink.js'
import type { SeedOptions } from '#simulation-tests/workloads/read-options.js'

/**
 * `npm run sim` runs simulator seeds. It prints one line per seed to stdout and progress to stderr.
 * Exits with 1 if a seed fails, and with 2 for bad arguments.
 */
const HELP = `npm run sim -- [options]
  --seed N          run one seed
  --seeds A..B      run seeds A to B (default: 1..20)
  --profile NAME    ${PROFILES.join(', ')} (default: swarm)
  --options JSON    replay the options that a failed run printed
  --watches         run watches in every seed
  --shrink          minimize each failing run
  --until-failure   stop at the first failing seed
  --json            print one JSON line per seed
  --events          trace events to stderr`

const PROGRESS_MS = 5_000

/** Unhandled rejections of the current seed. They would crash a real node. */
const unhandled: string[] = []
process.on('unhandledRejection', (error) =>
  unhandled.push(error instanceof Error ? (error.stack ?? error.message) : String(error)),
)

type Arguments = Awaited<ReturnType<typeof parse>>

async function parse() {
  const { values } = parseArgs({
    options: {
      seed: { type: 'string' },
      seeds: { type: 'string' },
      profile: { type: 'string', default: 'swarm' },
      options: { type: 'string' },
      json: { type: 'boolean', default: false },
      watches: { type: 'boolean', default: false },
      shrink: { type: 'boolean', default: false },
      'until-failure': { type: 'boolean', default: false },
      events: { type: 'boolean', default: false },
    },
  })
  const profile = PROFILES.find((name) => name === values.profile)
  if (profile === undefined) throw new Error(`--profile must be one of ${PROFILES.join(', ')}, not ${values.profile}`)
  const { seed, options } = values
  if (seed !== undefined && !/^\d{1,12}$/.test(seed)) throw new Error(`--seed must be a number, not ${seed}`)
  const span = /^(\d{1,12})\.\.(\d{1,12})$/.exec(seed === undefined ? (values.seeds ?? '1..20') : `${seed}..${seed}`)
  const [from, to] = [Number(span?.[1]), Number(span?.[2])]
  if (!(from <= to)) throw new Error(`--seeds must be A..B with A <= B, not ${values.seeds}`)
  return { ...values, profile, seeds: { from, to }, options: options === undefined ? undefined : await read(options) }
}

/** Loads the validator lazily, because it is large and rarely needed. */
async function read(options: string) {
  const { readOptions } = await import('#simulation-tests/workloads/read-options.js')
  return readOptions(options)
}

async function main({
  profile,
  seeds,
  options,
  json,
  events,
  watches,
  shrink: shrinks,
  'until-failure': untilFailure,
}: Arguments) {
  const count = options === undefined ? seeds.to - seeds.from + 1 : 1
  const all = new SeedStatistics(count)
  for (let i = 0; i < count; i++) {
    const drawn = options ?? drawOptions(seeds.from + i, profile)
    const chosen = watches ? { watches: { clients: 2 }, ...drawn } : drawn
    const began = process.cpuUsage()
    const report = await runOnce(chosen, events)
    const { user, system } = process.cpuUsage(began)
    const ms = (user + system) / 1_000
    const hasFailed = report.violations.length > 0
    all.add(report, ms)
    console.log(json ? JSON.stringify(resultOf(report)) : lineOf(report, ms))
    if (hasFailed && !json) explain(report, options !== undefined || watches)
    if (shrinks && hasFailed) await printSmaller(chosen)
    if (untilFailure && hasFailed) break
  }
  console.error(all.summary())
  return all.failed === 0 ? 0 : 1
}

async function runOnce(options: SeedOptions, events = false) {
  const onEvent = events ? { onEvent: (text: string) => console.error(text) } : {}
  const ended = await runSeed({ options, runTurns: turnsBy(setImmediate), ...onEvent })
  const rejections = unhandled.splice(0).map((error) => `unhandled rejection: ${error}`)
  return { ...ended, violations: [...ended.violations, ...rejections] }
}

async function printSmaller(options: SeedOptions) {
  const smallest = await shrink(options, {
    tryRun: async (candidate) => {
      const { violations, faultsDrawn } = await runOnce(candidate)
      return violations.length > 0 ? { faultsDrawn } : undefined
    },
    onSmaller: ({ faultsMs, faults }) =>
      console.error(`smaller: ${faultsMs} ms, without ${faults.leftOut?.length ?? 0} faults`),
  })
  const report = await runOnce(smallest)
  console.error(`smallest, with ${[...report.faults.keys()].join(', ') || 'no faults'}: ${report.violations[0]}`)
  console.error(`npm run sim -- --options '${JSON.stringify(smallest)}'`)
}

/** One line of `--json`. */
export type SeedResult = ReturnType<typeof resultOf>

function resultOf(report: SeedReport) {
  const { options, virtualMs, events, operations, faults, traceHash, violations, bank, transactions, watches } = report
  return {
    seed: options.seed,
    options,
    virtualSeconds: virtualMs / 1_000,
    events,
    operations,
    faults: Object.fromEntries(faults),
    traceHash,
    verdict: violations.length === 0 ? 'pass' : 'fail',
    violations,
    ...(bank === undefined ? {} : { bank }),
    ...(report.locks === undefined ? {} : { locks: report.locks }),
    ...(report.etcd === undefined ? {} : { etcd: report.etcd }),
    ...(report.counters === undefined ? {} : { counters: report.counters }),
    ...(report.stocks === undefined ? {} : { stocks: report.stocks }),
    ...(watches === undefined ? {} : { watches }),
    ...(transactions === undefined ? {} : { transactions }),
  }
}

/** `ms` is CPU time. */
function lineOf({ options, virtualMs, operations, faults, traceHash, violations, bank }: SeedReport, ms: number) {
  const kinds = [...faults].map(([kind, times]) => (times === 1 ? kind : `${kind} ×${times}`)).join(', ')
  const verdict = violations.length === 0 ? 'pass' : 'FAIL'
  return `${verdict} ${options.seed} ${traceHash} ${(virtualMs / 1_000).toFixed(0)} s in ${ms.toFixed(0)} ms, ${operations} operations${bank === undefined ? '' : ` (${bank.transfers} transfers)`}; ${kinds || 'no faults'}`
}

/** `isGiven` is true if the seed alone does not determine the options. */
function explain({ options, violations }: SeedReport, isGiven: boolean) {
  for (const violation of violations) console.log(`  ${violation}`)
  if (!isGiven) console.log(`  npm run sim -- --profile ${options.profile} --seed ${options.seed}`)
  console.log(`  npm run sim -- --options '${JSON.stringify(options)}'`)
}

/** Collects statistics for the progress line and the summary. */
class SeedStatistics {
  failed = 0
  #done = 0
  #operations = 0
  #virtualMs = 0
  #leastRate = Number.POSITIVE_INFINITY
  /** CPU times of busy three-node seeds, to track the simulator's speed. */
  #busySeedMs: number[] = []
  #startedAt = performance.now()
  #printedAt = performance.now()
  #count: number

  constructor(count: number) {
    this.#count = count
  }

  add({ options, operations, virtualMs, faults, violations }: SeedReport, ms: number) {
    this.#done++
    this.#operations += operations
    this.#virtualMs += virtualMs
    this.#leastRate = Math.min(this.#leastRate, operations / (virtualMs / 1_000))
    if (violations.length > 0) this.failed++
    const faultCount = [...faults.values()].reduce((sum, times) => sum + times, 0)
    if (options.nodes === 3 && operations >= 500 && faultCount >= 5) this.#busySeedMs.push(ms)
    this.#printProgress()
  }

  #printProgress() {
    const now = performance.now()
    if (this.#done === this.#count || now - this.#printedAt < PROGRESS_MS) return
    this.#printedAt = now
    const perSecond = this.#done / ((now - this.#startedAt) / 1_000)
    const leftSeconds = ((this.#count - this.#done) / perSecond).toFixed(0)
    const text = `${this.#done} of ${this.#count} seeds, ${this.failed} failed, ${perSecond.toFixed(1)} per second, ${leftSeconds} s left`
    process.stderr.write(process.stderr.isTTY ? `\r${text}\x1b[K` : `${text}\n`)
  }

  summary() {
    const rate = (this.#operations / (this.#virtualMs / 1_000)).toFixed(0)
    const full =
      this.#busySeedMs.length === 0
        ? 'no busy three-node seeds'
        : `median ${median(this.#busySeedMs).toFixed(0)} ms of CPU over ${this.#busySeedMs.length} busy three-node seeds`
    return `${this.#done} seeds, ${this.failed} failed; ${full}; ${rate} operations per virtual second, ${this.#leastRate.toFixed(1)} in the idlest seed`
  }
}

function median(values: number[]) {
  return [...values].sort((a, b) => a - b)[Math.floor(values.length / 2)] ?? 0
}

let run: Arguments | undefined
try {
  run = await parse()
} catch (error) {
  console.error(`${error instanceof Error ? error.message : error}\n\n${HELP}`)
  process.exitCode = 2
}
if (run !== undefined) process.exitCode = await main(run)
