import { randomBytes } from 'node:crypto'
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import type { ClusterInfo } from '@cordillera/api'
import { keyAtFraction } from '@cordillera/ranges'
import { LocalCluster, type NodeProcess } from '../local-cluster.ts'
import { injectIntoLog, SmallDisk, whyNoTracing } from './disk-faults.ts'

/**
 * Tests the disk failures of test/CATALOGUE.md (22 to 24) on real processes.
 *
 * Usage, after a build: `node tools/nightly/disk.ts [NUMBER…] [--strict]`
 *
 * A test that cannot run on this machine is skipped with a reason. `--strict` makes that a failure.
 */

const MIB = 1 << 20
const RESERVE_MIB = 64
const DEFAULT_RESERVE_MIB = 256
/** Two log segments alone take 128 MiB. */
const DISK_MIB = 320

const failures: string[] = []
const skipped: string[] = []
const rows = process.argv.slice(2).filter((argument) => /^\d+$/.test(argument))
const scratch = mkdtempSync(join(tmpdir(), 'cordillera-disk-'))

interface TrialOptions {
  small?: boolean
  nodes?: number
}

/** A cluster, and a client that remembers its acknowledged writes. */
class DiskFaultTrial {
  readonly cluster: LocalCluster
  readonly disks: readonly SmallDisk[]
  readonly nodes: NodeProcess[]
  readonly acknowledged = new Map<string, string>()
  written = 0

  constructor(cluster: LocalCluster, disks: readonly SmallDisk[]) {
    this.cluster = cluster
    this.disks = disks
    this.nodes = cluster.nodes
  }

  static async begin(name: string, { small = false, nodes = 3 }: TrialOptions = {}) {
    const directory = join(scratch, name)
    mkdirSync(directory)
    // Beside three ordinary disks, one is small.
    const sizes = !small ? [] : nodes === 3 ? [DISK_MIB, DISK_MIB, DISK_MIB] : [4 * DISK_MIB]
    const disks = sizes.map((size, i) => new SmallDisk(join(directory, `node-${i + 1}`), size))
    const flags = ['--disk-reserve-mib', String(!small ? 1 : nodes === 3 ? RESERVE_MIB : DEFAULT_RESERVE_MIB)]
    const cluster = await LocalCluster.create({ directory, nodes, initialRanges: 12, flags })
    const trial = new DiskFaultTrial(cluster, disks)
    try {
      await cluster.start()
      await trial.until(async () => (await trial.leaders()).every((count) => count > 0), 30_000, 'leaders on all nodes')
    } catch (error) {
      await trial.end()
      throw error
    }
    return trial
  }

  async end() {
    await this.cluster.close()
    for (const disk of this.disks) disk.unmount()
  }

  /** Writes 16 keys across the key space. `through` is the index of the gateway. */
  async put(through: number) {
    const results = []
    for (let i = 0; i < 16; i++)
      results.push(await this.putOne(through, `${keyAtFraction(i / 16)}-${this.written++ % 50}`))
    return {
      statuses: new Set(results.map(({ status }) => status)),
      slowestMs: Math.max(...results.map(({ ms }) => ms)),
    }
  }

  async putOne(through: number, key: string) {
    const value = `${key} ${performance.now()}`
    const began = performance.now()
    const { status } = await this.request(through, 'PUT', key, value)
    if (status === 204) this.acknowledged.set(key, value)
    // The outcome is unknown, so the key can no longer be checked.
    else if (status !== 507 && status !== 503) this.acknowledged.delete(key)
    return { status, ms: performance.now() - began }
  }

  async request(through: number, method: string, key: string, body?: string) {
    const url = `${this.nodes[through]?.url}/v1/kv/${key}`
    try {
      const response = await fetch(url, { method, ...(body && { body }), signal: AbortSignal.timeout(8_000) })
      return { status: response.status, text: await response.text() }
    } catch (error) {
      return { status: 0, text: String(error) }
    }
  }

  /** Returns the number of leaders on each node, or 0 for a node that is down. */
  async leaders() {
    const asked = this.nodes.map(async (node) => {
      try {
        return (await node.metrics()).get('cordillera_leaders') ?? 0
      } catch {
        return 0
      }
    })
    return Promise.all(asked)
  }

  async until(holds: () => Promise<boolean> | boolean, ms: number, what: string) {
    const deadline = performance.now() + ms
    while (!(await holds())) {
      if (performance.now() > deadline) throw new Error(`timed out after ${ms} ms waiting for: ${what}`)
      await pause(100)
    }
  }

  leadsNothing(at: number, ms = 5_000) {
    return this.until(async () => (await this.leaders())[at] === 0, ms, `node ${at + 1} gives up its leaderships`)
  }

  leadsAgain(at: number, ms = 60_000) {
    return this.until(async () => ((await this.leaders())[at] ?? 0) > 0, ms, `node ${at + 1} leads again`)
  }

  /** Waits for a node to exit. */
  async exitOf(node: NodeProcess) {
    const { exited } = node
    await this.until(() => !node.isRunning, 30_000, `${node.name} exits`)
    return exited
  }

  /** Reads every acknowledged value through every node. */
  async checkAcknowledged() {
    await this.cluster.waitUntilReady(60_000)
    for (const [key, value] of this.acknowledged) {
      for (const through of this.nodes.keys()) {
        const { status, text } = await this.request(through, 'GET', key)
        expect(status === 200 && text === value, `${key} is ${status} ${text}, but ${value} was acknowledged`)
      }
    }
    return `${this.acknowledged.size} acknowledged values survived`
  }
}

function expect(holds: boolean, what: string) {
  if (!holds) throw new Error(what)
}

function expectAll({ statuses, slowestMs }: { statuses: Set<number>; slowestMs: number }, status: number, ms: number) {
  expect(statuses.size === 1 && statuses.has(status), `got status ${[...statuses].join(', ')}, not ${status}`)
  expect(slowestMs < ms, `a request took ${Math.round(slowestMs)} ms; the limit is ${ms} ms`)
}

async function failedSync(trial: DiskFaultTrial) {
  expectAll(await trial.put(0), 204, 3_000)
  const victim = trial.nodes[1]
  if (victim === undefined) throw new Error('expected three nodes')
  const fault = await injectIntoLog(victim, 'error=EIO')
  await trial.put(0)
  const { code } = await trial.exitOf(victim)
  await fault.end()
  expect(code === 1, `the process exited with ${code}`)
  expect(victim.log(200).includes('DISK_FAILED'), 'the node did not log DISK_FAILED')
  await trial.until(async () => (await trial.putOne(0, '0')).status === 204, 10_000, 'a write succeeds')
  await trial.until(async () => (await trial.put(2)).statuses.size === 1, 10_000, 'every range serves')
  victim.start()
  return trial.checkAcknowledged()
}

async function stalledSync(trial: DiskFaultTrial) {
  const victim = trial.nodes[2]
  if (victim === undefined) throw new Error('expected three nodes')
  const fault = await injectIntoLog(victim, 'delay_enter=90000000')
  const stalledAt = performance.now()
  const first = await trial.put(0)
  expectAll(first, 204, 3_000)
  await trial.leadsNothing(2)
  const gaveUpMs = performance.now() - stalledAt
  let slowestMs = 0
  const hasStopped = () => victim.log(50).includes('store-failed')
  while (!hasStopped() && performance.now() - stalledAt < 60_000) {
    const result = await trial.put(0)
    expectAll(result, 204, 2_000)
    slowestMs = Math.max(slowestMs, result.slowestMs)
    await pause(500)
  }
  const stoppedMs = performance.now() - stalledAt
  expect(hasStopped(), 'the node did not stop itself')
  await trial.until(async () => (await trial.request(2, 'GET', '0')).status === 0, 2_000, 'the port closes')
  // The process cannot exit while strace holds one of its threads, just as with a real stall.
  await fault.end()
  const { signal } = await trial.exitOf(victim)
  expect(signal === 'SIGKILL', `the node exited on signal ${signal}`)
  victim.start()
  await trial.checkAcknowledged()
  return `slowest write ${Math.round(first.slowestMs)} ms at first, ${Math.round(slowestMs)} ms later; gave up its leaderships after ${Math.round(gaveUpMs)} ms, stopped after ${Math.round(stoppedMs)} ms`
}

async function slowSyncs(trial: DiskFaultTrial) {
  const victim = trial.nodes[1]
  if (victim === undefined) throw new Error('expected three nodes')
  const fault = await injectIntoLog(victim, 'delay_exit=400000')
  const beganAt = performance.now()
  let gaveUpMs = 0
  while (gaveUpMs === 0) {
    await trial.put(0)
    if ((await trial.leaders())[1] === 0) gaveUpMs = performance.now() - beganAt
    expect(performance.now() - beganAt < 40_000, 'the slow node kept its leaderships')
  }
  const result = await trial.put(2)
  await fault.end()
  expectAll(result, 204, 1_000)
  await trial.leadsAgain(1)
  await trial.checkAcknowledged()
  return `gave up its leaderships after ${Math.round(gaveUpMs)} ms; slowest write then ${Math.round(result.slowestMs)} ms`
}

async function fullDisks(trial: DiskFaultTrial) {
  const [first, second, third] = trial.disks
  if (first === undefined || second === undefined || third === undefined) throw new Error('expected three disks')
  expectAll(await trial.put(0), 204, 3_000)
  second.fill((RESERVE_MIB / 2) * MIB)
  await trial.leadsNothing(1)
  expectAll(await trial.put(1), 204, 2_000)

  third.fill((RESERVE_MIB / 2) * MIB)
  await trial.until(async () => (await trial.putOne(0, '0')).status === 507, 5_000, 'a write is refused')
  await pause(1_000)
  for (const through of [0, 1, 2]) expectAll(await trial.put(through), 507, 500)
  for (const [key, value] of [...trial.acknowledged].slice(0, 8)) {
    expect((await trial.request(1, 'GET', key)).text === value, 'a read failed')
  }
  const [gone] = trial.acknowledged.keys()
  trial.acknowledged.delete(gone ?? '')
  expect((await trial.request(2, 'DELETE', gone ?? '')).status === 204, 'a delete failed')
  const { health } = await trial.nodes[0]!.json<ClusterInfo>('/v1/admin/cluster')
  expect(health.includes('nearly full'), `unexpected cluster health: ${health}`)

  second.empty()
  third.empty()
  const emptiedAt = performance.now()
  await trial.until(async () => (await trial.put(0)).statuses.has(204), 10_000, 'writes resume')
  const recoveredMs = performance.now() - emptiedAt
  expect(
    trial.nodes.every(({ isRunning }) => isRunning),
    'a node stopped',
  )
  await trial.checkAcknowledged()
  return `writes resumed ${Math.round(recoveredMs)} ms after space was freed`
}

/**
 * Another program takes most of one disk. The node sheds replicas, and they stay away while its
 * room does not grow.
 */
async function oneSmallDisk(trial: DiskFaultTrial) {
  const [[disk], [node]] = [trial.disks, trial.nodes]
  if (disk === undefined || node === undefined) throw new Error('expected a disk')
  const value = randomBytes(192 << 10).toString('base64')
  // A node sheds once its replicas, here about 250 MiB, take seven eighths of their room.
  for (let i = 0; i < 1_320; i++) {
    const { status } = await trial.request(1, 'PUT', `${keyAtFraction(((i % 12) + 0.5) / 12)}-big-${i}`, value)
    expect(status === 204, `a put returned ${status}`)
  }
  const replicas = async () => (await node.metrics()).get('cordillera_replicas') ?? 0
  const hasShed = async () => JSON.stringify(await node.json('/v1/admin/operators')).includes('disk-space:')
  // The rules count a range's bytes once they are flushed.
  await pause(15_000)
  expect(!(await hasShed()), 'a disk with room shed replicas')
  const before = await replicas()
  const freeBytes = (DEFAULT_RESERVE_MIB + 20) * MIB
  disk.fill(freeBytes)
  await trial.until(async () => (await hasShed()) && (await replicas()) < before, 60_000, 'the node sheds a replica')
  let left = before
  // Longer than the driver counts the space of departed replicas as free.
  for (let round = 0; round < 30; round++) {
    await pause(5_000)
    // Shedding two replicas of 27 MiB is enough. If the log, the ballast or a compaction frees
    // more, a replica rightly fits again. So the other program takes that space.
    disk.fill(freeBytes + 2 * 27 * MIB)
    expectAll(await trial.put(1), 204, 8_000)
    const now = await replicas()
    expect(now <= left, 'a replica came back')
    left = now
  }
  expect(left >= before / 2, `the node kept only ${left} of ${before} replicas`)
  return `kept ${left} of ${before} replicas; ${await trial.checkAcknowledged()}`
}

/** Fills the disks with values, restarts all nodes, and frees space by deleting. */
async function disksFullOfValues(trial: DiskFaultTrial) {
  const value = randomBytes(512 << 10).toString('latin1')
  const keys: string[] = []
  const write = async (i: number) => {
    const key = `${keyAtFraction((i % 16) / 16)}-${i}`
    const { status } = await trial.request(i % 3, 'PUT', key, value)
    // Writes with an unknown outcome may exist as well.
    if (status !== 507) keys.push(key)
    return status
  }
  let refused = 0
  for (let i = 0; i < 2_000 && refused === 0; i += 8) {
    const statuses = await Promise.all(Array.from({ length: 8 }, (_, j) => write(i + j)))
    refused = statuses.filter((status) => status === 507).length
  }
  expect(refused > 0, 'no write was refused')
  for (const node of trial.nodes) node.kill()
  for (const node of trial.nodes) await trial.exitOf(node)
  for (const node of trial.nodes) node.start()
  await trial.cluster.waitUntilReady(60_000)
  for (const key of keys) {
    const isDeleted = async () => (await trial.request(0, 'DELETE', key)).status === 204
    await trial.until(isDeleted, 20_000, `${key} is deleted`)
  }
  const deletedAt = performance.now()
  await trial.until(async () => (await trial.put(1)).statuses.has(204), 120_000, 'writes resume')
  expect(
    trial.nodes.every(({ isRunning }) => isRunning),
    'a node stopped',
  )
  return `${keys.length} values; writes resumed ${Math.round(performance.now() - deletedAt)} ms after the deletes`
}

/** Fills every disk to the last byte under load. Then frees space and restarts any stopped nodes. */
async function completelyFullDisks(trial: DiskFaultTrial) {
  expectAll(await trial.put(0), 204, 3_000)
  for (const disk of trial.disks) disk.fill(0)
  const fullAt = performance.now()
  while (performance.now() - fullAt < 40_000) {
    await trial.put(Math.floor(performance.now()) % 3)
    await pause(200)
  }
  const stopped = trial.nodes.filter(({ isRunning }) => !isRunning)
  for (const disk of trial.disks) disk.empty()
  for (const node of stopped) node.start()
  await trial.cluster.waitUntilReady(60_000)
  await trial.until(async () => (await trial.put(1)).statuses.has(204), 10_000, 'writes resume')
  return `${stopped.length} nodes stopped; ${await trial.checkAcknowledged()}`
}

async function row(row: string, name: string, why: string | undefined, run: () => Promise<string>) {
  if (rows.length > 0 && !rows.includes(row)) return
  if (why !== undefined) {
    skipped.push(row)
    console.log(`skip ${row} ${name}: ${why}`)
    return
  }
  const began = performance.now()
  try {
    const output = await run()
    console.log(`pass ${row} ${name}, ${Math.round((performance.now() - began) / 1_000)} s: ${output}`)
  } catch (error) {
    failures.push(row)
    console.log(`FAIL ${row} ${name}: ${error instanceof Error ? error.stack : error}`)
  }
}

async function withCluster(name: string, options: TrialOptions, act: (trial: DiskFaultTrial) => Promise<string>) {
  const trial = await DiskFaultTrial.begin(name, options)
  try {
    return await act(trial)
  } catch (error) {
    for (const node of trial.nodes) console.log(`--- ${node.name}\n${node.log(15)}`)
    throw error
  } finally {
    await trial.end()
  }
}

const noTracing = await whyNoTracing()
const noSmallDisks = SmallDisk.whyUnavailable(scratch)
try {
  await row('22', 'a sync fails', noTracing, () => withCluster('failed', {}, failedSync))
  await row('23', 'a sync stalls', noTracing, () => withCluster('stalled', {}, stalledSync))
  await row('23', 'syncs are slow', noTracing, () => withCluster('slow', {}, slowSyncs))
  await row('24', 'disks are nearly full', noSmallDisks, () => withCluster('full', { small: true }, fullDisks))
  await row('24', 'disks are full', noSmallDisks, () => withCluster('out', { small: true }, completelyFullDisks))
  const ofValues = 'disks are full of values'
  await row('24', ofValues, noSmallDisks, () => withCluster('values', { small: true }, disksFullOfValues))
  const mixed = { small: true, nodes: 4 }
  await row('24', 'one disk is small', noSmallDisks, () => withCluster('small', mixed, oneSmallDisk))
} finally {
  rmSync(scratch, { recursive: true, force: true })
}
if (skipped.length > 0) console.log(`skipped on this machine: ${[...new Set(skipped)].join(', ')}`)
process.exit(failures.length > 0 || (skipped.length > 0 && process.argv.includes('--strict')) ? 1 : 0)
