import { setTimeout as pause } from 'node:timers/promises'
import type { NodeInfo, RangesPage, RebalanceStatus } from '@cordillera/api'
import { freePorts, NodeProcess } from '../../../tools/local-cluster.ts'
import { JobProcess, serveJobs } from '../../support/job-process.ts'
import { FIRST_NODES } from '../cases.ts'
import { inLab, type LabJob } from '../lab.ts'
import type { Load } from '../loads.ts'
import type { ClientJobs } from './client-process.ts'
import { limitCpu } from './dilation.ts'
import { isWarm, type Round, type Turn } from './figures.ts'

/**
 * Grows a cluster beside its control, and then lets them take turns. This process and its children
 * have slowed clocks, so all times here are slowed too.
 */
const STEP_SECONDS = 4
/** Placement counts as at rest after this time without a change. */
const REST_SECONDS = 16
/** The advice that placement gives while it has more to do. */
const WORKING_REMEDIES = ['relieving', 'no-sample', 'leader-copying']
/** The start of a turn does not count, because a rested cluster has no flushes to catch up on. */
const LEAD_IN_SECONDS = 0.6
const TURN_SECONDS = 1.5

export interface CpuPlan extends Load {
  name: string
  nodes: number
  /** The quota of each node. */
  cores: number
  speed: number
  beforeSeconds: number
  afterSeconds: number
  roundsMax: number
}

export interface CpuStep extends Turn {
  name: string
  layout?: string[]
  remedy?: string | undefined
}

type SendStep = (step: CpuStep) => void

interface Target {
  cluster: Cluster
  inFlight: number
}

export type CpuJobs = typeof jobs
const jobs = serveJobs({ grow: inLab(growBesideControl) })

async function growBesideControl({ plan, directory }: LabJob & { plan: CpuPlan }, sendStep: SendStep) {
  const groups = plan.nodes / FIRST_NODES
  const client = new Client(plan)
  const grown = new Cluster('grown', directory)
  const controls = Array.from({ length: groups }, (_, i) => new Cluster(`control${i + 1}`, directory))
  const clusters = [grown, ...controls]
  await Promise.all(clusters.map((cluster) => cluster.add(FIRST_NODES)))
  for (const cluster of clusters) await client.preload(cluster)
  for (const control of controls) await control.pinLeaders()
  for (const cluster of clusters) cluster.limit(plan.cores)

  const whole = (cluster: Cluster) => ({ cluster, inFlight: plan.inFlight })
  const part = (cluster: Cluster) => ({ cluster, inFlight: plan.inFlight / groups })
  await client.load([whole(grown), ...controls.map(part)])
  sendStep({ name: 'warm-up', ...(await client.measure(plan.beforeSeconds)), layout: await grown.layout() })

  await client.load([whole(grown)])
  await grown.add(plan.nodes - FIRST_NODES)
  grown.limit(plan.cores)
  const hasRested = await watchPlacement(grown, client, plan, sendStep)
  // From now on the load comes and goes, and placement must not follow that.
  await grown.admin('POST', 'rebalance/pause')

  const takeTurn = async (name: keyof Round, loads: Target[]) => {
    await client.load(loads)
    await pause(1_000 * LEAD_IN_SECONDS)
    const turn = await client.measure(TURN_SECONDS)
    sendStep({ name, ...turn })
    return turn
  }
  const rounds: Round[] = []
  while (rounds.length < plan.roundsMax && !isWarm(rounds)) {
    const [one, other] = [0, 1].map((i) => controls[(rounds.length + i) % groups])
    rounds.push({
      three: await takeTurn('three', [whole(one!)]),
      alone: await takeTurn('alone', [part(other!)]),
      grown: await takeTurn('grown', [whole(grown)]),
      control: await takeTurn('control', controls.map(part)),
    })
    // With this pause, every cluster has rested before each of its turns.
    await client.load([])
    await pause(1_000 * TURN_SECONDS)
  }
  return { rounds, hasRested, layout: await grown.layout(), failures: await client.failures() }
}

/** Returns false if placement was still at work after `afterSeconds`. */
async function watchPlacement(cluster: Cluster, client: Client, { afterSeconds }: CpuPlan, sendStep: SendStep) {
  let changed: { layout: string[]; atSeconds: number } = { layout: [], atSeconds: 0 }
  for (let atSeconds = STEP_SECONDS; atSeconds <= afterSeconds; atSeconds += STEP_SECONDS) {
    const step = await client.measure(STEP_SECONDS)
    const [layout, bottleneck] = await Promise.all([cluster.layout(), cluster.bottleneck()])
    sendStep({ name: `${atSeconds} s`, ...step, layout, remedy: bottleneck?.remedy })
    // Without a bottleneck, placement is still gathering evidence.
    const isAtWork = bottleneck === null || WORKING_REMEDIES.includes(bottleneck.remedy)
    if (isAtWork || `${layout}` !== `${changed.layout}`) changed = { layout, atSeconds }
    if (atSeconds - changed.atSeconds >= REST_SECONDS) return true
  }
  return false
}

class Cluster {
  /** In the order of their ids. */
  nodes: NodeProcess[] = []
  #name
  #directory

  constructor(name: string, directory: string) {
    this.#name = name
    this.#directory = directory
  }

  get peer() {
    return this.nodes[0]!.peerAddress
  }

  /** Each node claims a host of its own, because nodes that share one do not split for load. */
  async add(count: number) {
    for (let added = 0; added < count; added++) {
      const [httpPort, peerPort] = await freePorts(2)
      const name = `${this.#name}-${this.nodes.length + 1}`
      this.nodes.push(new NodeProcess({ name, directory: this.#directory, httpPort: httpPort!, peerPort: peerPort! }))
    }
    const initialNodes = this.nodes.slice(0, FIRST_NODES).map((node) => node.peerAddress)
    const added = this.nodes.slice(-count)
    for (const node of added) {
      node.flags = ['--join', initialNodes.join(), '--locality', `host=${node.name}`]
      node.start()
    }
    await Promise.all(added.map((node) => node.waitUntilReady()))
    const { nodes } = await this.admin<{ nodes: NodeInfo[] }>('GET', 'nodes')
    const idOf = (node: NodeProcess) => nodes.find(({ peerAddress }) => peerAddress === node.peerAddress)?.nodeId
    this.nodes.sort((a, b) => idOf(a)! - idOf(b)!)
  }

  /** Pauses placement, and deals the leaders to the nodes in turn. The oracle's node comes last. */
  async pinLeaders() {
    await this.admin('POST', 'rebalance/pause')
    const [system, ...ranges] = (await this.admin<RangesPage>('GET', 'ranges?limit=1000')).ranges
    for (const [i, { rangeId, leader }] of ranges.entries()) {
      const node = 1 + ((system!.leader! + i) % FIRST_NODES)
      if (node !== leader) await this.admin('POST', `ranges/${rangeId}/transfer-leader?wait=true`, { node })
    }
  }

  limit(cores: number) {
    for (const node of this.nodes) limitCpu(node, cores)
  }

  /** The leader and the replicas of each range, such as `2:123`. The system range comes first. */
  async layout() {
    const { ranges } = await this.admin<RangesPage>('GET', 'ranges?limit=1000')
    return ranges.map(({ leader, replicas }) => `${leader}:${replicas.map(({ nodeId }) => nodeId).join('')}`)
  }

  /** A saturated node may not finish the status in time. Placement then counts as still at work. */
  async bottleneck() {
    try {
      return (await this.admin<RebalanceStatus>('GET', 'rebalance')).bottleneck
    } catch (error) {
      if ((error as Error).name !== 'TimeoutError') throw error
      return null
    }
  }

  admin<Body>(method: 'GET' | 'POST', path: string, body = {}) {
    const init = { method, headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) }
    return this.nodes[0]!.json<Body>(`/v1/admin/${path}`, method === 'GET' ? {} : init)
  }
}

/** The process that sends the load. It has no quota. */
class Client {
  #plan
  #process = JobProcess.fork<ClientJobs>(new URL('client-process.ts', import.meta.url))
  #loadedNodes: NodeProcess[] = []

  constructor(plan: CpuPlan) {
    this.#plan = plan
  }

  preload({ peer }: Cluster) {
    return this.#process.do({ kind: 'preload', plan: this.#plan, peer })
  }

  async load(loads: Target[]) {
    const targets = loads.map(({ cluster, inFlight }) => ({ peer: cluster.peer, inFlight }))
    this.#loadedNodes = loads.flatMap(({ cluster }) => cluster.nodes)
    await this.#process.do({ kind: 'load', plan: this.#plan, targets })
  }

  async measure(seconds: number): Promise<Turn> {
    const read = async () => ({
      ...(await this.#process.do({ kind: 'totals' })),
      cpuSeconds: this.#loadedNodes.map((node) => node.cpuSeconds()),
    })
    const from = await read()
    await pause(1_000 * seconds)
    const to = await read()
    const perMs = (figure: 'successes' | 'busyMs') => (to[figure] - from[figure]) / (to.atMs - from.atMs)
    // The kernel's account of CPU time is not slowed.
    const quotaSeconds = (this.#plan.cores * (to.atMs - from.atMs)) / 1_000 / this.#plan.speed
    return {
      perSec: 1_000 * perMs('successes'),
      clientBusy: perMs('busyMs'),
      quotasUsed: to.cpuSeconds.map((total, i) => (total - from.cpuSeconds[i]!) / quotaSeconds),
    }
  }

  /** Pairs of an error code and its count, over the whole run. */
  async failures() {
    return Object.entries((await this.#process.do({ kind: 'totals' })).failures)
  }
}
