import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { LocalCluster } from '../tools/local-cluster.ts'
import type { CallerJobs, Target } from './features/caller-process.ts'
import { FEATURES, type FeatureName } from './features/list.ts'
import { type Build, otherBuilds, THIS_BUILD } from './support/checkouts.ts'
import { type CpuUser, waitUntilIdle } from './support/compare.ts'
import { namesOf, readFlags } from './support/flags.ts'
import { JobProcess } from './support/job-process.ts'
import { makeRunDirectory } from './support/run-directory.ts'
import { formatRows, median } from './support/summary.ts'

/**
 * Measures the CPU time per item of each feature through each interface, on a small and a ten times
 * larger input. `classic-level` is the control, and other checkouts take turns with this one.
 */
const INTERFACES = ['embedded', 'sharer', 'connect', 'http'] as const
const SCALES = [1, 10]
const IDLE_WAIT_MS_MAX = 2_000

const flags = readFlags('features [BUILT_CHECKOUT…]', {
  only: { help: 'the features, or else all', listOf: namesOf(FEATURES) },
  via: { help: 'the interfaces', listOf: INTERFACES, default: INTERFACES.join() },
  rounds: { help: 'rounds that count', default: 3, quick: 1 },
  seconds: { help: 'length of each measurement', default: 0.2, quick: 0 },
  warmup: { help: 'seconds of each input before the first round', default: 1, quick: 0 },
})
if (!(flags.rounds >= 1)) throw new Error('Use at least one of --rounds.')

const COLUMNS = [
  ['', 'name'],
  ['n', 'n', 0],
  ['CPU µs/item', 'small', 2],
  ['at 10 n', 'large', 2],
  ['growth', 'growth', 2],
  ['of control', 'smallOfControl', 1],
  ['at 10 n', 'largeOfControl', 1],
  ['of build 1', 'smallOfFirst', 2],
  ['at 10 n', 'largeOfFirst', 2],
] as const

interface Subject {
  target: Target
  caller: JobProcess<CallerJobs>
}

const builds = [...otherBuilds(flags.positionals), THIS_BUILD]
const directory = makeRunDirectory(flags.data)
const callers: JobProcess<CallerJobs>[] = []
const clusters: LocalCluster[] = []
try {
  const control = await startCaller({ via: 'control', build: THIS_BUILD, directory: directoryOf('control') })
  const subjects: Subject[] = []
  for (const via of flags.via) subjects.push(...(await Promise.all(builds.map((build) => start(via, build)))))
  const rows = []
  for (const name of namesOf(FEATURES).filter((name) => flags.only?.includes(name) ?? true)) {
    const able = subjects.filter(({ target }) => target.via !== 'http' || FEATURES[name].http !== undefined)
    if (able.length > 0) rows.push(...(await measure(name, [control, ...able])))
  }
  console.log(`\nMedians of ${flags.rounds} rounds of ${flags.seconds} s\n`)
  console.log(formatRows(rows, builds.length > 1 ? COLUMNS : COLUMNS.slice(0, -2)))
} finally {
  // A sharer ends before its owner, or it would take the directory over.
  for (const caller of callers.reverse()) await caller.finish()
  await Promise.all(clusters.map((cluster) => cluster.close()))
}

function directoryOf(name: string) {
  mkdirSync(join(directory, name))
  return join(directory, name)
}

async function startCaller(target: Target): Promise<Subject> {
  const caller = JobProcess.fork<CallerJobs>(
    new URL('features/caller-process.ts', import.meta.url),
    target.build.runtimeFlags,
  )
  callers.push(caller)
  await caller.do({ kind: 'open', target })
  return { target, caller }
}

/** Each subject has its own database, and its own owner or node. */
async function start(via: (typeof INTERFACES)[number], build: Build) {
  const place = { build, directory: directoryOf(`${via}-${build.name}`) }
  if (via === 'embedded' || via === 'sharer') {
    const owner = await startCaller({ ...place, via: 'embedded' })
    return via === 'embedded' ? owner : startCaller({ ...place, via, serverPid: owner.caller.pid })
  }
  const cluster = await LocalCluster.create({ ...build, directory: place.directory, nodes: 1 })
  clusters.push(cluster)
  await cluster.start()
  const { pid, peerAddress, url } = cluster.nodes[0]!
  return startCaller({ ...place, via, serverPid: pid, peerAddress, url })
}

/** Returns a row for each subject, of which the first is the control. */
async function measure(feature: FeatureName, subjects: Subject[]) {
  const nameFor = ({ via }: Target) => ((via === 'control' && FEATURES[feature].like) || feature) as FeatureName
  const takeTurn = async ({ target, caller }: Subject, seconds: number) => {
    const micros: number[] = []
    for (const scale of SCALES) micros.push(await caller.do({ kind: 'measure', name: nameFor(target), scale, seconds }))
    return micros
  }
  console.log(`measuring ${feature}`)
  for (const subject of subjects) await takeTurn(subject, flags.warmup)
  const processes: CpuUser[] = [...callers, ...clusters.flatMap(({ nodes }) => nodes)]
  if (!flags.quick) await waitUntilIdle(processes, IDLE_WAIT_MS_MAX)
  const turns = new Map(subjects.map((subject) => [subject, [] as number[][]]))
  for (let round = 1; round <= flags.rounds; round++) {
    for (const subject of round % 2 === 1 ? subjects : [...subjects].reverse()) {
      turns.get(subject)!.push(await takeTurn(subject, flags.seconds))
    }
  }
  return subjects.map((subject) => {
    const { via, build } = subject.target
    const own = turns.get(subject)!
    const [small, large] = SCALES.map((_, size) => median(own.map((turn) => turn[size]!)))
    const ratiosTo = (other: Subject) =>
      other === subject
        ? []
        : SCALES.map((_, size) => median(own.map((turn, round) => turn[size]! / turns.get(other)![round]![size]!)))
    const [smallOfControl, largeOfControl] = ratiosTo(subjects[0]!)
    const [smallOfFirst, largeOfFirst] = ratiosTo(subjects.find(({ target }) => target.via === via)!)
    const called = nameFor(subject.target)
    return {
      name: `${feature} ${via} ${via === 'control' ? `(${called})` : build.name}`,
      n: FEATURES[called].n,
      ...{ small, large, growth: large! / small!, smallOfControl, largeOfControl, smallOfFirst, largeOfFirst },
    }
  })
}
