import { Buffer } from 'node:buffer'
import { CordilleraError, hasCode, ignoreCoded, type Key, NO_BYTES, sleep, type Version } from '@cordillera/base'
import {
  breakLock,
  CoordinationClient,
  LeaseSession,
  type LockLease,
  queuePrefix,
  SESSION_TTL_MS,
} from '@cordillera/coordination'
import type { ClusterClient } from '@cordillera/node'
import { type Fence, keyAtFraction, keyspacePrefix } from '@cordillera/ranges'
import { MachineClock, oneOf } from '@cordillera/simulator'
import type { SimulatedCluster } from '../simulated-cluster.js'
import type { OptionsOf } from './read-options.js'
import { connect, PREFIX, put, seenOf } from './requests.js'
import { Workload } from './workload.js'

const QUEUE = queuePrefix('default', 'number')
/** In two ranges, unless they merge. */
const [NUMBER, COPY] = [0.15, 0.85].map((fraction) => `${PREFIX}${keyAtFraction(fraction)}locked`) as [Key, Key]
const COUNTER = `${PREFIX}${keyAtFraction(0.5)}added`
const MEMBERS = keyspacePrefix('members')
const TTL_MS = SESSION_TTL_MS.min
/** The default of the HTTP API, which outlasts an election. */
const TIMEOUT_MS = 5_000

/** A `connect()` client in a process of its own, which can be paused. */
export class LockClientProcess {
  readonly coordination: CoordinationClient
  readonly session: LeaseSession

  static async start(cluster: SimulatedCluster, address: string): Promise<LockClientProcess> {
    const clock = new MachineClock(cluster.clock, 0)
    return new LockClientProcess(cluster, address, clock, await connect(cluster, address, cluster.machines, clock))
  }

  private constructor(
    readonly cluster: SimulatedCluster,
    readonly address: string,
    readonly clock: MachineClock,
    readonly client: ClusterClient,
  ) {
    this.coordination = new CoordinationClient(
      { clock, send: (call) => call(client.router, this.deadlineMs), watch: (plan) => client.router.watch(plan) },
      cluster.fork(),
    )
    this.session = new LeaseSession(this.coordination, TTL_MS)
  }

  get deadlineMs(): number {
    return this.clock.now() + TIMEOUT_MS
  }

  pause(ms: number): void {
    const host = this.cluster.network.host(this.address)
    for (const part of [this.clock, host]) part.pause()
    this.cluster.clock.after(ms, () => {
      for (const part of [this.clock, host]) part.resume()
    })
  }

  /** Its messages arrive afterwards. */
  cutOff(ms: number): void {
    const { machines, network, clock } = this.cluster
    for (const { address } of machines) network.block(this.address, address)
    clock.after(ms, () => {
      for (const { address } of machines) network.unblock(this.address, address)
    })
  }

  /** Reads at a fresh snapshot, as a holder must. */
  async read(key: Key): Promise<number> {
    return Number(seenOf((await this.coordination.store.get(key)).found).value)
  }
}

/**
 * Clients take a lock, read a number, and write back one more with the fence. No update may be
 * lost. Each client also keeps a key alive, and adds to a counter.
 */
export class LockWorkload extends Workload {
  /** `refused` counts the writes that only the fence has stopped. */
  readonly counts = { holds: 0, writes: 0, refused: 0, unknown: 0, mishaps: 0, sums: 0 }
  readonly #options: OptionsOf<'locks'>
  readonly #trustsTime: boolean
  readonly #processes: LockClientProcess[] = []
  readonly #stopping = new AbortController()
  readonly #written: { readonly number: number; readonly version: Version; readonly token: number }[] = []
  readonly #sums = new Set<number>()
  #unknownAdds = 0
  #holder: LockLease | undefined

  /** With `trustsTime`, a holder must also know of its loss before the next one begins. */
  constructor(cluster: SimulatedCluster, options: OptionsOf<'locks'>, trustsTime: boolean) {
    super(cluster)
    this.#options = options
    this.#trustsTime = trustsTime
  }

  /** Call while the cluster is healthy. */
  async connect(): Promise<void> {
    for (let i = 0; i < this.#options.clients; i++) {
      const process = await LockClientProcess.start(this.cluster, `locker-${i}:1`)
      await process.session.put(MEMBERS + process.address, NO_BYTES)
      this.#processes.push(process)
    }
  }

  start(): void {
    for (const process of this.#processes) void this.repeat(() => this.#run(process))
  }

  override stop(): void {
    super.stop()
    this.#stopping.abort()
  }

  /** Call once the cluster is healed. It waits for the clients, whose pauses may be long. */
  async check(): Promise<void> {
    const [first] = this.#processes
    const { store } = first!.coordination
    const lock = await first!.session.lock(QUEUE, { value: NO_BYTES, waitMs: Number.POSITIVE_INFINITY })
    const [number, counter] = [await first!.read(NUMBER), await first!.read(COUNTER)]
    await lock.release()
    const written = this.#written.toSorted((a, b) => a.version - b.version)
    for (const [i, write] of written.entries()) {
      const before = written[i - 1]
      if (before !== undefined && (before.number >= write.number || before.token >= write.token))
        this.violations.push(`an update was lost: ${JSON.stringify(write)} follows ${JSON.stringify(before)}`)
    }
    const { writes, unknown } = this.counts
    if (number < Math.max(writes, written.at(-1)?.number ?? 0) || number > writes + unknown)
      this.violations.push(`the number is ${number} after ${writes} writes and ${unknown} unknown outcomes`)
    if (counter < this.#sums.size || counter > this.#sums.size + this.#unknownAdds)
      this.violations.push(
        `the counter is ${counter} after ${this.#sums.size} adds and ${this.#unknownAdds} unknown outcomes`,
      )
    const members = async (): Promise<number> =>
      (await store.scan(MEMBERS, `${MEMBERS}\xff`, 100, (entry) => entry)).entries.length
    // The caller's time limit fails the run if a key does not come back.
    while ((await members()) < this.#processes.length) await this.sleep(500)
    for (const { session } of this.#processes) await session.close()
    if ((await members()) > 0) this.violations.push('a key has outlived its session')
    for (const { coordination } of this.#processes) coordination.close()
  }

  async #run(process: LockClientProcess): Promise<void> {
    const { signal } = this.#stopping
    const waitMs = oneOf(this.random, [0, 1_000, Number.POSITIVE_INFINITY])
    const lock = await process.session.lock(QUEUE, { value: NO_BYTES, waitMs, signal }).catch(ignoreCoded)
    if (lock !== undefined)
      await this.#increment(process, lock)
        .catch(ignoreCoded)
        .then(() => lock.release())
    await this.#add(process)
    await sleep(process.clock, this.randomMs(1_000))
  }

  async #increment(process: LockClientProcess, lock: LockLease): Promise<void> {
    this.counts.holds++
    if (this.#trustsTime && this.#holder !== undefined && isHeld(this.#holder) && isHeld(lock))
      this.violations.push(`the holders ${this.#holder.token} and ${lock.token} both believe that they have the lock`)
    if (lock.token > (this.#holder?.token ?? 0)) this.#holder = lock
    const number = (await process.read(NUMBER)) + 1
    await sleep(process.clock, this.randomMs(300))
    const version = await lock.fenced(async (fence) => {
      // The mishap comes after the holder's own check, so only the fence can stop the write.
      if (this.random.below(this.#options.mishapEvery) === 0) await this.#mishap(process)
      return this.#write(process, number, fence).catch((error) => {
        if (hasCode(error, 'LOCK_LOST')) this.counts.refused++
        if (hasCode(error, 'OUTCOME_UNKNOWN')) this.counts.unknown++
        throw error
      })
    })
    this.counts.writes = this.#written.push({ number, version, token: lock.token })
  }

  async #mishap(process: LockClientProcess): Promise<void> {
    this.counts.mishaps++
    const ms = TTL_MS - 2_000 + this.random.below(7_000)
    const kind = oneOf(this.random, ['pause', 'pause', 'cut', 'break'])
    if (kind === 'cut') return process.cutOff(ms)
    if (kind === 'pause') process.pause(ms)
    else void breakLock(oneOf(this.random, this.#processes).coordination.store, QUEUE).catch(ignoreCoded)
    await sleep(process.clock, kind === 'pause' ? 1 : ms)
  }

  async #write(
    { client, coordination, deadlineMs }: LockClientProcess,
    number: number,
    fence: Fence,
  ): Promise<Version> {
    const { transactions } = client.router
    const mutations = [NUMBER, COPY].map((key) => ({ kind: 'put', key, value: Buffer.from(`${number}`) }) as const)
    const way = oneOf(this.random, ['put', 'group', 'batch', 'staged'])
    if (way === 'put') return put(client, NUMBER, `${number}`, deadlineMs, { before: fence.until })
    if (way !== 'staged')
      return transactions.write(mutations.slice(0, way === 'group' ? 1 : 2), deadlineMs, undefined, fence)
    // This transaction does not read the number, so it does not protect it either.
    const { at } = await coordination.store.get(COPY)
    const reads = [{ start: `${COPY}/`, end: `${COPY}0`, keys: 0 }]
    return transactions.commit({ at, mutations, reads, fence }, deadlineMs)
  }

  async #add({ client, deadlineMs }: LockClientProcess): Promise<void> {
    const sum = await new Promise<number | CordilleraError>((resolve) => {
      client.router.modify(COUNTER, { step: 'add', by: 1 }, deadlineMs, (error, result) => resolve(error ?? result))
    })
    if (sum instanceof CordilleraError) this.#unknownAdds += Number(sum.code === 'OUTCOME_UNKNOWN')
    else if (this.#sums.has(sum)) this.violations.push(`two adds got the sum ${sum}`)
    else this.counts.sums = this.#sums.add(sum).size
  }
}

function isHeld(lock: LockLease): boolean {
  try {
    lock.check()
    return true
  } catch {
    return false
  }
}
