import { setTimeout as pause } from 'node:timers/promises'
import type { ClusterSettings, NodeInfo, RangesPage } from '@cordillera/api'
import { connect } from 'cordillera'
import { NodeProcess } from '../../tools/local-cluster.ts'
import { createHosts, type Host, limitLink } from '../../tools/nightly/network-lab.ts'
import { until } from '../../tools/soak/cluster.ts'
import { EtcdCluster } from '../etcd/etcd-cluster.ts'
import { serveJobs } from '../support/job-process.ts'
import { FIRST_NODES, IN_FLIGHT_PER_NODE, type Plan } from './cases.ts'
import type { Step } from './figures.ts'
import { inLab, type LabJob } from './lab.ts'
import { preload, type Store, startClientLoad } from './loads.ts'
import { Meter } from './meter.ts'

/**
 * Runs one cluster and its load, and sends an event for each step. This process sits on the lab's
 * bridge, so the load has no limit of its own.
 */
const SYSTEM_RANGE_ID = 1
const REPLICAS = 3
/** A full link can delay heartbeats beyond the default of a second. Elections would hurt etcd. */
const ETCD_FLAGS = { 'election-timeout': '5000' }

export interface LinksJob extends LabJob {
  plan: Plan
  nodes: number
}

type SendStep = (step: Step) => void

interface Run {
  plan: Plan
  hosts: Host[]
  directory: string
  sendStep: SendStep
}

export type LabJobs = typeof jobs
const jobs = serveJobs({ cordillera: onHosts(growCordillera), etcd: onHosts(loadEtcd) })

function onHosts(run: (options: Run) => Promise<void>) {
  return inLab(({ plan, nodes, directory }: LinksJob, sendStep: SendStep) =>
    run({ plan, hosts: createHosts({ count: nodes, mtu: plan.mtu }), directory, sendStep }),
  )
}

async function growCordillera({ plan, hosts, directory, sendStep }: Run) {
  const nodes = hosts.map(({ name, ip, launcher }) =>
    Object.assign(new NodeProcess({ name, directory, host: ip, httpPort: 7070, peerPort: 7100 }), { launcher }),
  )
  const initialNodes = nodes.slice(0, FIRST_NODES)
  const peers = initialNodes.map((node) => node.peerAddress)
  const start = (some: NodeProcess[]) => Promise.all(some.map((node) => startNode(node, peers)))
  await start(initialNodes)
  if (Object.keys(plan.settings).length > 0) {
    const headers = { 'content-type': 'application/json' }
    await nodes[0]!.json('/v1/admin/settings', {
      method: 'PUT',
      headers,
      body: JSON.stringify(plan.settings satisfies Partial<ClusterSettings>),
    })
  }
  const db = connect<string, Buffer>(peers, { valueEncoding: 'buffer' })
  await preload(plan, db)
  // The first admin call loads much code, which should not count.
  await placementOf(nodes)

  const meter = limitLinks(plan, hosts)
  startClientLoad(plan, db, meter)
  const watch = watcher(plan, meter, sendStep, () => placementOf(nodes))
  await watch(plan.beforeSeconds)
  await Promise.all([start(nodes.slice(FIRST_NODES)), watch(plan.afterSeconds)])
  const ended = nodes.find((node) => !node.isRunning)
  if (ended !== undefined) throw new Error(`${ended.name} has exited.\n${ended.log()}`)
}

async function startNode(node: NodeProcess, peers: string[]) {
  node.start(['--join', peers.join(), '--insecure'])
  await until(`${node.name} to be ready`, async () => !node.isRunning || (await node.fetch('/readyz')).ok)
  if (!node.isRunning) throw new Error(`${node.name} exited during start-up.\n${node.log()}`)
}

/** Counts the users' ranges, and those of each host. Returns undefined if the node cannot tell. */
async function placementOf(nodes: NodeProcess[]) {
  const ask = <Body>(path: string) => nodes[0]!.json<Body>(`/v1/admin/${path}`)
  const answers = await Promise.all([ask<RangesPage>('ranges?limit=1000'), ask<{ nodes: NodeInfo[] }>('nodes')]).catch(
    () => undefined,
  )
  if (answers === undefined) return undefined
  const ranges = answers[0].ranges.filter(({ rangeId }) => rangeId !== SYSTEM_RANGE_ID)
  const ids = nodes.map(
    (node) => answers[1].nodes.find(({ peerAddress }) => peerAddress === node.peerAddress)?.nodeId ?? -1,
  )
  return {
    ranges: ranges.length,
    moving: ranges.filter(({ replicas }) => replicas.length > REPLICAS).length,
    leaders: ids.map((id) => ranges.filter(({ leader }) => leader === id).length),
    replicas: ids.map((id) => ranges.filter(({ replicas }) => replicas.some(({ nodeId }) => nodeId === id)).length),
  }
}

/**
 * etcd gets the load in the way that suits it best: puts at its leader, and gets at all members.
 * A few puts in flight fill the leader's link. With 48, the rate of six members fell to a third.
 */
async function loadEtcd({ plan, hosts, directory, sendStep }: Run) {
  const cluster = EtcdCluster.onHosts({ directory, hosts, flags: ETCD_FLAGS })
  await cluster.start()
  const { Etcd3 } = await import('etcd3')
  const clients = cluster.nodes.map(({ url }) => new Etcd3({ hosts: url }))
  let turn = 0
  const store: Store = {
    put: (key, value) => clients[0]!.put(key).value(value).exec(),
    get: (key) => clients[turn++ % clients.length]!.get(key).buffer(),
  }
  await preload(plan, store)
  const meter = limitLinks(plan, hosts)
  const inFlight = plan.operation === 'put' ? IN_FLIGHT_PER_NODE : plan.inFlight
  const stopLoad = startClientLoad({ ...plan, inFlight }, store, meter)
  await watcher(plan, meter, sendStep)(plan.etcdSeconds)
  await stopLoad()
  await cluster.checkLeader()
}

/** Returns a meter whose first step begins now. */
function limitLinks({ linksMbit, queueMs }: Plan, hosts: Host[]) {
  for (const [i, host] of hosts.entries()) limitLink(host, { mbitPerSec: linksMbit[i]!, queueMs })
  return new Meter(hosts, linksMbit)
}

/** Returns a function that goes on for a number of seconds, and sends each step. */
function watcher(
  { stepSeconds }: Plan,
  meter: Meter,
  sendStep: SendStep,
  readPlacement = async (): Promise<Step['placement']> => undefined,
) {
  const startMs = performance.now()
  let atSeconds = 0
  const pauseUntil = (seconds: number) => pause(Math.max(0, startMs + seconds * 1_000 - performance.now()))
  return async (seconds: number) => {
    for (const endSeconds = atSeconds + seconds; atSeconds < endSeconds;) {
      atSeconds += stepSeconds
      // The answer crosses a full link. A step does not wait for it, so that all steps are equal.
      await pauseUntil(atSeconds - stepSeconds / 2)
      let placement: Step['placement']
      readPlacement().then((answer) => (placement = answer))
      await pauseUntil(atSeconds)
      sendStep({ atSeconds, ...meter.takeStep(), placement })
    }
  }
}
