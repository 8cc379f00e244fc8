import { join } from 'node:path'
import { ClassicLevel } from 'classic-level'
import { type Build, importFrom } from '../support/checkouts.ts'
import { httpSender } from '../support/http-sender.ts'
import { serveJobs } from '../support/job-process.ts'
import { threadsCpuMicros } from '../support/usage.ts'
import { type Context, type Database, fill, KEYS } from './feature.ts'
import { FEATURES, type FeatureName } from './list.ts'

/** Calls the features of one build through one interface. It lives for the whole run. */
export type Target = { build: Build; directory: string } & (
  | { via: 'control' | 'embedded' }
  | { via: 'sharer'; serverPid: number }
  | { via: 'connect' | 'http'; serverPid: number; peerAddress: string; url: string }
)

const JSON_VALUES = { valueEncoding: 'json' }

let target: Target
let shared: Omit<Context, 'n'>
const inputs = new Map<string, unknown>()

export type CallerJobs = typeof jobs

const jobs = serveJobs({
  async open(job: { target: Target }) {
    target = job.target
    const db = await openDatabase()
    await db.open()
    shared = { ...target, db, ...httpSender('url' in target ? [target.url] : []) }
    if (target.via === 'sharer') return
    await fill(db, '', KEYS)
    await db.compactRange('a', 'z')
  },

  /** Calls a feature at least once, and until the time is up. Resolves to the CPU µs per item. */
  async measure({ name, scale, seconds }: { name: FeatureName; scale: number; seconds: number }) {
    const { n, prepare, beforeEach, run, http } = FEATURES[name]
    const context = { ...shared, n: n * scale }
    const inputName = `${name} ${scale}`
    if (!inputs.has(inputName)) inputs.set(inputName, await prepare?.(context))
    const input = inputs.get(inputName)
    const call = target.via === 'http' ? http! : run
    const endsAt = performance.now() + seconds * 1_000
    let [micros, calls] = [0, 0]
    do {
      await beforeEach?.(context, input)
      // Reading the server's time is slow, so it lies outside the caller's time.
      const before = serverMicros() + callerMicros()
      do {
        await call(context, input)
        calls++
      } while (beforeEach === undefined && performance.now() < endsAt)
      micros += callerMicros() + serverMicros() - before
    } while (performance.now() < endsAt)
    return micros / calls / context.n
  },
})

async function openDatabase(): Promise<Database> {
  const location = join(target.directory, 'database')
  if (target.via === 'control') return new ClassicLevel(location, JSON_VALUES) as unknown as Database
  const { open, connect } = await importFrom(target.build, 'index')
  return 'peerAddress' in target ? connect(target.peerAddress, JSON_VALUES) : open(location, JSON_VALUES)
}

function serverMicros() {
  return 'serverPid' in target ? threadsCpuMicros(target.serverPid) : 0
}

/** The client of HTTP is not ours, so it does not count. */
function callerMicros() {
  const { user, system } = process.cpuUsage()
  return target.via === 'http' ? 0 : user + system
}
