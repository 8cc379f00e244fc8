import { join } from 'node:path'
import type { OperatorRequest } from '@cordillera/api'
import { connect } from 'cordillera'
import { bootstrapConfigFromList } from '#node/joining/join-list.js'
import { InProcessNode } from '../../flips/in-process-node.ts'
import { freePorts } from '../../local-cluster.ts'
import { until, within } from '../../soak/cluster.ts'
import { type Drive, SYSTEMS } from '../drive.ts'
import { expectNewVersion, judgeDatabase } from '../judge.ts'
import { type Database, EventJournal, type JournalEvent, LETTERS, type LoadOptions, WriteLoad } from '../load.ts'
import type { DriveFaultTrial } from '../trial.ts'

/**
 * Records four nodes, each on another file system, while ranges split, merge and move under load.
 * Then all four lose power at the same moment of that record.
 *
 * The nodes run in this process, because starting four processes would take most of a cut's time.
 */

interface Recording {
  drives: Drive[]
  ports: number[]
  events: JournalEvent[]
}

const INITIAL_NODES = 3
const CUTS_PER_RECORD = 25
/** The operators of one record. A merge undoes the split before it, whose halves are still together. */
const OPERATORS = ['split', 'move', 'split', 'merge', 'move', 'split', 'move', 'split', 'merge', 'move']
/** The cuts take these phases in turn. */
const PHASES = ['move', 'split', 'merge', 'move', 'split', 'bootstrap', 'move', 'split', 'move', 'join']
const LOAD: LoadOptions = { lanes: [0, 1, 2, 3], size: 'small', pauseMs: 100 }
const OPERATOR_TIMEOUT_MS = 60_000
/** One key for each range that the splits can make. */
const PROBE_KEYS = LETTERS.map((letter) => `${letter}/probe`)

export default async function cluster(trial: DriveFaultTrial) {
  const ports = await freePorts(SYSTEMS.length)
  for (let cuts = 0; cuts < trial.count;) {
    const records = cuts / CUTS_PER_RECORD
    // The last node only joins, so each file system takes its turn at that.
    const drives = SYSTEMS.map((_, i) => trial.bay.format(SYSTEMS[(i + records) % SYSTEMS.length]!))
    const events = await within('the cluster to be recorded', record(trial, drives, ports))
    const cutsDue = Math.min(trial.count, cuts + CUTS_PER_RECORD)
    for (; cuts < cutsDue; cuts++) await cutDuring(trial, { drives, ports, events }, PHASES[cuts % PHASES.length]!)
    for (const drive of drives) drive.drop()
    console.log(`  ${cuts} cuts have passed`)
  }
}

/** The nodes and a client. */
class DriveTestCluster {
  /** Exists after the first start. */
  db!: Database
  readonly members
  readonly initialNodes
  readonly addresses

  constructor(roots: string[], ports: number[]) {
    this.members = roots.map((root, i) => new InProcessNode(join(root, 'data'), ports[i]!))
    this.initialNodes = this.members.slice(0, INITIAL_NODES)
    this.addresses = this.initialNodes.map(({ peer }) => peer)
  }

  get placement() {
    return this.members[0]!.node.placement
  }

  async start(members: InProcessNode[]) {
    await Promise.all(members.map((member) => member.start(bootstrapConfigFromList(this.addresses, member.peer, 1))))
    const reasons = () => members.flatMap(({ node }) => node.whyUnready(true) ?? [])
    await until(
      () => `the nodes to be ready: ${JSON.stringify(reasons())}`,
      () => reasons().length === 0,
    )
    this.db ??= connect<string, Buffer>(this.addresses, { valueEncoding: 'buffer' })
    await this.db.open()
  }

  async ranges() {
    return (await this.members[0]!.node.ranges({})).ranges
  }

  /** Throws if a node has stopped by itself, or has taken the cut for damage. */
  async stop() {
    await this.db.close()
    await Promise.all(this.members.map((member) => member.stop()))
    for (const { peer, failures, damageEvents } of this.members) {
      if (failures.length > 0) throw new Error(`The node at ${peer} has stopped.`, { cause: failures[0] })
      if (damageEvents.length > 0) throw new Error(`The node at ${peer} logged ${JSON.stringify(damageEvents[0])}`)
    }
  }
}

async function record(trial: DriveFaultTrial, drives: Drive[], ports: number[]) {
  const journal = new EventJournal()
  const roots = drives.map((drive) => drive.mount())
  const nodes = new DriveTestCluster(roots, ports)
  await journal.phase('bootstrap', () => nodes.start(nodes.initialNodes))
  await until('placement to be off', () => nodes.placement.setSettings({ placementEnabled: false }))
  const load = new WriteLoad(nodes.db, journal, LOAD)
  await journal.phase('join', () => nodes.start(nodes.members.slice(INITIAL_NODES)))

  const splitKeys = LETTERS.slice(1)
  let split: Extract<OperatorRequest, { kind: 'split' }> | undefined
  for (const name of OPERATORS) {
    const ranges = await nodes.ranges()
    let request: OperatorRequest
    if (name === 'split') {
      const [key] = splitKeys.splice(trial.random.below(splitKeys.length), 1)
      split = { kind: 'split', rangeId: ranges.findLast(({ start }) => start <= key!)!.rangeId, key: `default\0${key}` }
      request = split
    } else if (name === 'merge') {
      request = { kind: 'merge', rangeId: split!.rangeId }
    } else {
      const { rangeId, replicas } = trial.pick(ranges)
      const holders = replicas.map(({ nodeId }) => nodeId)
      const add = nodes.members.find(({ nodeId }) => !holders.includes(nodeId))!.nodeId
      request = { kind: 'change-replicas', rangeId, add, remove: trial.pick(holders) }
    }
    await journal.phase(name, () => operate(nodes, request))
  }
  await load.stop()
  if (load.errors.length > 0) throw new Error('A write failed in a healthy cluster.', { cause: load.errors[0] })
  await nodes.stop()
  for (const drive of drives) drive.unmount()
  return journal.events
}

async function operate({ placement }: DriveTestCluster, request: OperatorRequest) {
  const what = JSON.stringify(request)
  const { operatorId } = await until(`${what} to start`, () => placement.startOperator(request))
  const { state, error } = await placement.awaitOperator(operatorId, OPERATOR_TIMEOUT_MS)
  if (state !== 'done') throw new Error(`${what} is ${state}.`, { cause: error })
}

async function cutDuring(trial: DriveFaultTrial, { drives, ports, events }: Recording, name: string) {
  const phase = trial.pick(events.filter((event) => event.is === 'phase').filter((event) => event.name === name))
  const { atMs } = trial.pick(drives.flatMap((drive) => drive.flushes(phase.sinceMs, phase.atMs)))
  const afters = drives.map((drive) => trial.cut(drive, atMs))
  const what = `a cut of the nodes on ports ${ports.join(', ')}, in the phase "${name}"`
  await trial.examine({ what, drives: afters, events, atMs }, async (roots) => {
    const nodes = new DriveTestCluster(roots, ports)
    await nodes.start(nodes.members)
    const { version } = await judgeDatabase(nodes.db, events, atMs)
    await expectNewVersion(nodes.db, PROBE_KEYS, version)
    await compareReplicas(nodes)
    await nodes.stop()
  })
  for (const after of afters) after.drop()
  trial.tally('power cuts of all nodes', name)
}

async function compareReplicas({ placement }: DriveTestCluster) {
  const differ = (hashes: (string | null)[]) => new Set(hashes.filter((hash) => hash !== null)).size > 1
  // A replica that is still catching up has no hash. A scrub repairs a difference, so the first counts.
  const ranges = await until('a hash from every replica', async () => {
    const found = (await placement.hashes(undefined)).map(({ replicas }) => replicas.map(({ hash }) => hash))
    return (found.some(differ) || !found.flat().includes(null)) && found
  })
  if (ranges.some(differ)) throw new Error(`The replicas of a range differ: ${JSON.stringify(ranges)}`)
}
