import { randomInt } from 'node:crypto'
import { setMaxListeners } from 'node:events'
import { appendFileSync, mkdtempSync, readdirSync, rmSync, statSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { inspect, parseArgs } from 'node:util'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import type { RangesPage, SettingsPatch } from '@cordillera/api'
import { SeededRandom } from '@cordillera/base'
import { sample } from '@cordillera/simulator'
import { connect } from 'cordillera'
import { ageingWorkloads, measureScans } from './ageing-workloads.ts'
import { type CodedError, SoakCluster, until, within } from './cluster.ts'
import { etcdWorkloads } from './etcd-clients.ts'
import { FAULTS, mendLinks } from './faults.ts'
import { judgeFlatness, MEASURES, type Sample } from './flatness.ts'
import { type FeedItem, HistoryChecker, hasTtl, textOf } from './history-checker.ts'
import { BackupFollowProcess, ConsoleObserver, HttpWatch } from './observers.ts'
import { OutcomeCounter, SKIPPED } from './outcome-counter.ts'
import { dataWorkloads, OUTAGE, placementWorkloads, snapshotOf, type Workload, type World } from './workloads.ts'

/** `npm run soak -- [--minutes 60] [--seed N]`. See "The soak" in `test/CATALOGUE.md`. */
const { values: flags } = parseArgs({ options: { minutes: { type: 'string' }, seed: { type: 'string' } } })
const [minutes, seed] = [Number(flags.minutes ?? 60), Number(flags.seed ?? randomInt(1e6))]
if (!(minutes > 0) || !Number.isSafeInteger(seed) || process.getuid?.() !== 0) {
  console.error('Run this as root on Linux. --minutes must be positive, and --seed an integer.')
  process.exit(2)
}
// This fails without `nft`, before there is anything to clean up.
mendLinks()

type TrackedWorkload = Workload & { name: string; onSuccess(): void }

const MIB = 2 ** 20
const VIOLATIONS_MAX = 30
const FAILED_CALL_PAUSE_MS = 1_500
/** After the first pass, each fault follows a calm time with fewer calls. That saves CPU time. */
const CALM = { ms: 40_000, slowdown: 5 }
setFlagsFromString('--expose-gc')
const collectGarbage: () => void = runInNewContext('gc')
const elapsedMinutes = () => performance.now() / 60_000
const say = (text: string) => console.log(`${new Date().toISOString().slice(11, 19)} ${text}`)

const violations: string[] = []
let isEnding = false
function onViolation(text: string) {
  if (!isEnding && violations.push(text) <= VIOLATIONS_MAX) say(`VIOLATION: ${text}`)
}

const directory = mkdtempSync(join(tmpdir(), 'cordillera-soak-'))
const cluster = new SoakCluster(onViolation)
const history = new HistoryChecker()
// The clients draw in an order that depends on timing, so the faults have their own sequence.
const schedule = new SeededRandom(seed)
const world: World = { cluster, history, directory, onViolation, random: new SeededRandom(seed + 1), dbs: [] }

/** The counts of each workload and observer. */
const tallies = new Map<string, OutcomeCounter>()
const faultCounts = Object.fromEntries(Object.keys(FAULTS).map((name) => [name, 0]))
const samples: Sample[] = []
let restores = 0

/** Returns a function that counts a success. */
function track(name: string, isRare = false) {
  const tally = new OutcomeCounter(isRare)
  tallies.set(name, tally)
  return () => tally.onSuccess()
}

const backup = new BackupFollowProcess(world, track('backup log files'))
const httpWatch = new HttpWatch()
const openConsole = new ConsoleObserver()
/** A restart would hide a leak. So after the first pass, no fault ends this node's process. */
const witness = () => cluster.nodes[0]!

async function readFeed(watch: AsyncIterable<FeedItem>) {
  const [onEvent, onExpiry] = [track('watch events, connect()'), track('expiries')]
  for await (const item of watch) {
    history.items.push(item)
    for (const { type } of item.events) (type === 'expire' ? onExpiry : onEvent)()
  }
}

async function setUp() {
  await cluster.start(directory)
  // With the default, the history of changes would grow for much of the run.
  await cluster.admin(witness(), 'settings', { watchHistoryMs: 240_000 } satisfies SettingsPatch, 'PUT')
  // Databases with the same addresses would share one client.
  world.dbs = [cluster.peers, cluster.peers.slice(1)].map((peers) => connect(peers, { tlsDir: cluster.tlsDir! }))
  for (const db of world.dbs) await until('a client to connect', () => db.open().then(() => true))
  const watch = world.dbs[0]!.watch<string, Buffer>({ initial: true, progressMs: 1_000, valueEncoding: 'buffer' })
  history.version = (await within('the feed to start', watch.next())).value!.version
  void readFeed(watch)
  void httpWatch.run(world, history.version, track('watch events, HTTP'))
  backup.start()
  await openConsole.open(world, witness(), track('console refreshes'))
  const workloads = Object.entries({
    ...dataWorkloads(world),
    ...ageingWorkloads(world),
    ...(await etcdWorkloads(world)),
    ...placementWorkloads(world),
  })
  return workloads.map(([name, workload]) => ({ name, onSuccess: track(name, workload.isRare), ...workload }))
}

async function runClient(
  { name, step, everyMs, refusals = [], onSuccess }: TrackedWorkload,
  client: number,
  signal: AbortSignal,
) {
  const tally = tallies.get(name)!
  while (!signal.aborted) {
    let nextMs = performance.now() + everyMs / 2 + world.random.below(everyMs)
    try {
      await step(client)
      onSuccess()
    } catch (thrown) {
      const error = thrown as CodedError
      tally.onError(error)
      if (![...OUTAGE, SKIPPED, ...refusals].includes(error.code!)) onViolation(`${name}: ${inspect(error)}`)
      nextMs = Math.min(nextMs, performance.now() + FAILED_CALL_PAUSE_MS)
    }
    await pause(Math.max(0, nextMs - performance.now()), undefined, { signal }).catch(() => {})
  }
}

/** Every second fault hits the leader of the system range first, because it issues the timestamps. */
async function chooseVictims() {
  const victims = sample(schedule, cluster.nodes)
  if (schedule.below(2) === 0) return victims
  const oracle = await until('a leader of the system range', async () => {
    const [{ ranges }, ids] = await Promise.all([
      cluster.admin<RangesPage>(witness(), 'ranges/1'),
      cluster.ids(witness()),
    ])
    return cluster.nodes[ids.indexOf(ranges[0]!.leader!)]
  })
  return [oracle, ...victims.filter((node) => node !== oracle)]
}

/** Returns a function that stops the clients, and waits for their last calls. */
function startClients(workloads: TrackedWorkload[]) {
  const stop = new AbortController()
  setMaxListeners(0, stop.signal)
  const clients = workloads.flatMap((workload) =>
    Array.from({ length: workload.clients ?? 1 }, (_, i) => runClient(workload, i, stop.signal)),
  )
  return () => {
    stop.abort()
    return within('the calls of the clients to end', Promise.all(clients))
  }
}

async function runCalmly(workloads: TrackedWorkload[]) {
  const slowed = (workload: TrackedWorkload) => ({
    ...workload,
    everyMs: workload.everyMs * (workload.isSteady ? 1 : CALM.slowdown),
  })
  const stopClients = startClients(workloads.filter(({ isRare }) => !isRare).map(slowed))
  await pause(CALM.ms)
  await stopClients()
}

/** Runs all workloads through one fault, and on until each has shown that it still works. */
async function runWindow(workloads: TrackedWorkload[], fault: string, isFirstPass: boolean) {
  if (!isFirstPass) await runCalmly(workloads)
  const stopClients = startClients(workloads)
  await Promise.all([openConsole.turnPage(), pause(schedule.below(3_000))])
  const victims = await chooseVictims()
  const mortals = victims.filter((node) => isFirstPass || node !== witness())
  // The long faults outlast a session's locks.
  const ms = !isFirstPass && schedule.below(4) === 0 ? 20_000 : 3_000 + schedule.below(5_000)
  say(`${fault} (order ${victims.map(({ name }) => name.at(-1)).join('')})`)
  await FAULTS[fault]!({ cluster, backup, victims, mortals, ms, onViolation })
  await cluster.revive()
  faultCounts[fault]!++
  const healedMs = performance.now()
  const stalled = () => [...tallies].filter(([, t]) => (t.isRare ? t.recent === 0 : t.lastMs < healedMs))
  const describe = () => stalled().map(([name, { lastError }]) => `${name} (last error: ${lastError})`)
  await until(
    () => `progress of ${describe().join(', ')}`,
    () => stalled().length === 0,
  )
  await stopClients()
  for (const tally of tallies.values())
    Object.assign(tally, { fewest: Math.min(tally.fewest, tally.recent), recent: 0 })
}

async function scan() {
  const db = world.dbs[0]!
  const snapshot = snapshotOf(db)
  try {
    return {
      at: await snapshot.version(undefined),
      entries: await db.entries<string, Buffer>({ snapshot, valueEncoding: 'buffer' }).all(),
    }
  } finally {
    await snapshot.close()
  }
}

async function checkWindow() {
  const scanned = await until('a scan', scan)
  await until(`the feed to reach version ${scanned.at}`, () => (history.items.at(-1)?.version ?? -1) >= scanned.at)
  const items = history.items.splice(0)
  await until('the watch over HTTP to catch up', () => httpWatch.version >= items.at(-1)!.version)
  const { reads, attempts, deletes } = history
  const { pages } = history.ageing
  const evidence = { writes: [...history.writes.values()], reads, attempts, deletes, pages, items, scanned }
  const problems = [httpWatch.compare(items) ?? [], history.check(items, scanned)].flat()
  if (problems.length === 0) return
  problems.forEach(onViolation)
  const shorten = function (this: Record<string, unknown>, key: string, value: unknown) {
    const original = this[key]
    if (Buffer.isBuffer(original)) return textOf(original)
    if (value instanceof Map) return [...value]
    return key === 'value' && typeof value === 'string' ? value.slice(0, 64) : value
  }
  appendFileSync(join(directory, 'failed-windows.jsonl'), `${JSON.stringify(evidence, shorten)}\n`)
}

async function measure() {
  const metrics = await until('the metrics', () => witness().metrics())
  // The emergency reserve is no use of space: the node gives it up when it needs the room.
  const files = readdirSync(witness().dataPath, { recursive: true, encoding: 'utf8' }).filter(
    (file) => file !== 'reserved-space',
  )
  const blocksOf = (file: string) => statSync(join(witness().dataPath, file), { throwIfNoEntry: false })?.blocks ?? 0
  collectGarbage()
  const bytes = {
    logMiB: metrics.get('cordillera_log_bytes_total'),
    'node memory': metrics.get('cordillera_memory_used_bytes'),
    'node heap': metrics.get('cordillera_heap_used_bytes'),
    'node disk': 512 * files.reduce((sum, file) => sum + blocksOf(file), 0),
    'client heap': process.memoryUsage().heapUsed,
  }
  if (!Object.values(bytes).every((count) => count! > 0)) throw new Error(`A measure is missing: ${inspect(bytes)}`)
  const measured = Object.fromEntries(Object.entries(bytes).map(([name, count]) => [name, Math.round(count! / MIB)]))
  const scans = await measureScans(world, witness())
  samples.push({ minutes: elapsedMinutes(), logMiB: measured.logMiB!, ...measured, ...scans })
  appendFileSync(join(directory, 'samples.jsonl'), `${JSON.stringify(samples.at(-1))}\n`)
}

async function audit() {
  await cluster.audit()
  await backup.verify(history)
  restores++
  const sizes = Object.entries(MEASURES).map(([name, { unit }]) => `${name} ${samples.at(-1)![name]} ${unit}`)
  say(`compared replicas and restored ${history.model.size} keys; ${sizes.join(', ')}`)
}

/** Each pass has every fault once. The first pass always ends, however short the run. */
async function soak() {
  say(`Soaking for ${minutes} minutes with --seed ${seed} in ${directory}`)
  const workloads = await setUp()
  const isOver = () => elapsedMinutes() >= minutes || violations.length >= VIOLATIONS_MAX
  for (let pass = 0; pass === 0 || !isOver(); pass++) {
    for (const fault of sample(schedule, Object.keys(FAULTS))) {
      if (pass > 0 && isOver()) break
      await runWindow(workloads, fault, pass === 0)
      await checkWindow()
      // Only the last sample of the first pass is from the witness's last process.
      if (pass === 0) samples.length = 0
      await measure()
    }
    await audit()
  }
  await until('all TTLs to expire', () => checkWindow().then(() => ![...history.model.keys()].some(hasTtl)))
}

function summarize() {
  console.table(Object.fromEntries([...tallies].map(([name, tally]) => [name, tally.row()])))
  for (const [fault, count] of Object.entries({ ...faultCounts, 'restore and compare': restores })) {
    console.log(`${`${count}`.padStart(4)} × ${fault}`)
  }
  const verdicts = judgeFlatness(samples)
  const logged = `${samples.at(-1)?.logMiB ?? 0} MiB`
  if (verdicts === undefined) console.log(`Growth was NOT JUDGED: too short a run, with ${logged} of log.`)
  for (const { measure, first, second, isFlat } of verdicts ?? []) {
    const { unit, riseMax } = MEASURES[measure]!
    const text = `The floor of ${measure} went from ${first} to ${second} ${unit}, and may rise by ${riseMax}.`
    console.log(isFlat ? text : `VIOLATION: ${text}`)
    if (!isFlat) violations.push(text)
  }
}

// The handlers stay, so that a second signal cannot interrupt the clean-up.
const outcome = await new Promise((resolve) => {
  const fail = (error: unknown) => resolve(onViolation(inspect(error)))
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) {
    process.on(signal, () => {
      isEnding = true
      resolve('interrupted')
    })
  }
  process.on('uncaughtException', fail)
  soak().then(resolve, fail)
})
isEnding = true
await Promise.all([cluster.close(), backup.kill(), openConsole.close()])
mendLinks()
summarize()
const took = `after ${elapsedMinutes().toFixed(1)} minutes with --seed ${seed}`
if (violations.length > 0) {
  console.log(`FAILED ${took}: ${violations.length} violations. Logs and data are in ${directory}.`)
  process.exit(1)
}
rmSync(directory, { recursive: true })
console.log(`${outcome === 'interrupted' ? 'Interrupted' : 'Passed'} ${took}.`)
process.exit(outcome === 'interrupted' ? 130 : 0)
