import { spawnSync } from 'node:child_process'
import { randomInt } from 'node:crypto'
import { setMaxListeners } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { inspect, parseArgs } from 'node:util'
import type { RangesPage } from '@cordillera/api'
import { type Random, SeededRandom } from '@cordillera/base'
import { keyAtFraction } from '@cordillera/ranges'
import { PeerLinks } from '@cordillera/rpc'
import { sample } from '@cordillera/simulator'
import type { Cordillera } from 'cordillera'
import { connect } from '#cordillera/library/connect.js'
import type { NodeProcess } from '../local-cluster.ts'
import { type CodedError, until, within } from '../soak/cluster.ts'
import { HistoryChecker } from '../soak/history-checker.ts'
import { SKIPPED } from '../soak/outcome-counter.ts'
import { dataWorkloads, OUTAGE, placementWorkloads, snapshotOf, type Workload } from '../soak/workloads.ts'
import { CLIENTS, createHosts, LabCluster, sentBytes } from './network-lab.ts'

/**
 * Runs the soak's workloads and checkers on five nodes that have a network namespace each, while
 * the kernel drops and delays their packets. Needs root, iproute2 and nftables.
 *
 * After a build: `node tools/nightly/network.ts [--seconds 30] [--seed N] [--only tls|plain]`
 */
const { values: flags } = parseArgs({
  options: {
    seconds: { type: 'string', default: '30' },
    seed: { type: 'string' },
    only: { type: 'string' },
    unshared: { type: 'boolean' },
  },
})
const [faultMs, seed] = [1_000 * Number(flags.seconds), Number(flags.seed ?? randomInt(1e6))]
const modes = ['plain', 'tls'].filter((mode) => mode === (flags.only ?? mode))
if (!(faultMs > 0) || !Number.isSafeInteger(seed) || modes.length === 0 || process.getuid?.() !== 0) {
  console.error('Run this as root on Linux. --seconds must be positive, --seed an integer, and --only tls or plain.')
  process.exit(2)
}
// The script starts itself again, in namespaces of its own.
if (!flags.unshared) {
  process.exit(
    spawnSync('unshare', ['--net', '--mount', ...process.argv, '--unshared'], { stdio: 'inherit' }).status ?? 1,
  )
}

const cut = (cluster: LabCluster, some: NodeProcess[], others: NodeProcess[], condition?: string) => {
  cluster.drop(some, others, condition)
  cluster.drop(others, some, condition)
}
/** Each gets all nodes, the leader of the system range first. A majority stays connected. */
const FAULTS: Record<string, (cluster: LabCluster, nodes: NodeProcess[]) => void> = {
  'two nodes are cut off': (cluster, [a, b, ...rest]) => cut(cluster, [a!, b!], rest),
  'one node bridges two halves': (cluster, [a, b, c, d]) => cut(cluster, [a!, b!], [c!, d!]),
  'a link works one way': (cluster, [a, b]) => cluster.drop([a!], [b!]),
  'a node hears no other': (cluster, [a, ...rest]) => cluster.drop(rest, [a!]),
  'a node loses 20 % of its packets': (cluster, [a, ...rest]) => cut(cluster, [a!], rest, 'numgen random mod 5 0'),
  'a node loses its large packets': (cluster, [a, ...rest]) => cut(cluster, [a!], rest, 'ip length > 1400'),
  'a node has 2 Mbit/s': (cluster, [a]) => cluster.narrow(a!, 2),
  'all nodes have 10 Mbit/s': (cluster, nodes) => {
    for (const node of nodes) cluster.narrow(node, 10)
  },
}
/** These must succeed while a fault lasts. All others must succeed after it. */
const ESSENTIAL = ['registers, connect()', 'registers, HTTP']

let violations = 0
const say = (text: string) => console.log(`${new Date().toISOString().slice(11, 19)} ${text}`)
function onViolation(text: string) {
  violations++
  say(`VIOLATION: ${text}`)
}

/**
 * Counts the clients' requests for keys, and those that name a follower and so take one round trip.
 * Clients fall back to two when a leader is busy, and a run with only those would not test the first
 * kind. This is why `connect` comes from the sources here, and not from the bundle.
 */
const reads = { all: 0, inOneTrip: 0 }
const { sendRequest } = PeerLinks.prototype
PeerLinks.prototype.sendRequest = function (to, request, onReply) {
  if (request.kind === 'gets' || request.kind === 'read' || request.kind === 'scan') {
    reads.all++
    if (request.kind === 'gets' ? request.senderReplicas : request.senderReplica) reads.inOneTrip++
  }
  return sendRequest.call(this, to, request, onReply)
}

function reportReads() {
  const { all, inOneTrip } = reads
  const report = inOneTrip === 0 ? onViolation : say
  report(
    `${inOneTrip} of ${all} read requests (${Math.round((100 * inOneTrip) / all)} %) took the path of one round trip`,
  )
}

/** Runs the workloads until `stop`, and notes when the latest successful call of each began. */
function startClients(workloads: Record<string, Workload>, random: Random) {
  const counts = { succeeded: 0, failed: 0 }
  const begunMs = new Map<string, number>()
  const stop = new AbortController()
  setMaxListeners(0, stop.signal)
  async function runClient(name: string, { step, everyMs, refusals = [] }: Workload, client: number) {
    while (!stop.signal.aborted) {
      const startMs = performance.now()
      try {
        await step(client)
        counts.succeeded++
        begunMs.set(name, Math.max(startMs, begunMs.get(name) ?? 0))
      } catch (error) {
        counts.failed++
        const { code } = error as CodedError
        if (![...OUTAGE, SKIPPED, ...refusals].includes(code!)) onViolation(`${name}: ${inspect(error)}`)
      }
      await pause(random.below(everyMs), undefined, { signal: stop.signal }).catch(() => {})
    }
  }
  const clients = Object.entries(workloads).flatMap(([name, workload]) =>
    Array.from({ length: workload.clients ?? 1 }, (_, i) => runClient(name, workload, i)),
  )
  return {
    progressOf(names: string[], sinceMs: number) {
      const stalled = () => names.filter((name) => (begunMs.get(name) ?? 0) <= sinceMs)
      return until(
        () => `progress of ${stalled().join(', ')}`,
        () => stalled().length === 0,
      )
    },
    stop() {
      stop.abort()
      return within('the calls of the clients to end', Promise.all(clients)).then(() => counts)
    },
  }
}

async function checkHistory(history: HistoryChecker, db: Cordillera) {
  const scanned = await until('a scan', async () => {
    const snapshot = snapshotOf(db)
    try {
      return {
        at: await snapshot.version(undefined),
        entries: await db.entries<string, Buffer>({ snapshot, valueEncoding: 'buffer' }).all(),
      }
    } finally {
      await snapshot.close()
    }
  })
  await until(`the feed to reach version ${scanned.at}`, () => (history.items.at(-1)?.version ?? -1) >= scanned.at)
  history.check(history.items.splice(0), scanned).forEach(onViolation)
}

/** Fills the narrowest links that we support, while a node reaches only two of the others. */
async function loadThroughRelays(cluster: LabCluster) {
  const [writers, putsEach, valueBytes] = [6, 10, 100_000]
  const [hidden, a, b] = cluster.nodes as [NodeProcess, NodeProcess, NodeProcess]
  // A node may start with a relayed link. Its switch to the direct one would count as a drop.
  for (const node of cluster.nodes) {
    await until(`the direct links of ${node.name}`, async () => {
      const { text } = await cluster.ask(node, '/metrics')
      return /peer_links_up\S* 4$/m.test(text) && /peer_links_relayed\S* 0$/m.test(text)
    })
  }
  cut(cluster, [hidden], [a, b])
  cluster.drop([CLIENTS], [hidden])
  // The busiest node has four peers, the client, and both halves of the connection that it relays.
  for (const node of cluster.nodes) cluster.narrow(node, 7)
  const db = connect([a.peerAddress], { tlsDir: cluster.tlsDir })
  await until('a client to connect', () => db.open().then(() => true))
  await until('the relays', async () => {
    const { text } = await cluster.ask(a, '/v1/admin/doctor')
    return text.includes('CLIENT_RELAYED') && [a, b].every((node) => node.log(Infinity).includes('"link-relayed"'))
  })
  const countDrops = () => cluster.nodes.flatMap((node) => node.log(Infinity).match(/"link-down"/g) ?? []).length
  const before = { drops: countDrops(), bytes: sentBytes() }
  const write = async (_: unknown, writer: number) => {
    for (let i = 0; i < putsEach; i++) await db.put(`${keyAtFraction(writer / writers)}${i}`, 'v'.repeat(valueBytes))
  }
  await Promise.all(Array.from({ length: writers }, write))
  const [drops, copies] = [
    countDrops() - before.drops,
    (sentBytes() - before.bytes) / (writers * putsEach * valueBytes),
  ]
  const report = drops > 0 || copies >= 2 ? onViolation : say
  report(`a load through relays at 7 Mbit/s: ${drops} links dropped, and the data was sent ${copies.toFixed(2)} times`)
  cluster.heal()
  await db.clear()
  await db.close()
}

async function runFaults(cluster: LabCluster) {
  const [history, schedule, random] = [new HistoryChecker(), new SeededRandom(seed), new SeededRandom(seed + 1)]
  // Databases with the same addresses would share one client.
  const dbs = [cluster.peers, cluster.peers.slice(1)].map((peers) => connect(peers, { tlsDir: cluster.tlsDir }))
  for (const db of dbs) await until('a client to connect', () => db.open().then(() => true))
  const feed = dbs[0]!.watch<string, Buffer>({ initial: true, progressMs: 1_000, valueEncoding: 'buffer' })
  history.version = (await within('the feed to start', feed.next())).value!.version
  void (async () => {
    for await (const item of feed) history.items.push(item)
  })().catch((error) => dbs[0]!.status === 'open' && onViolation(`The feed has ended: ${inspect(error)}`))
  const world = { cluster, history, dbs, random, onViolation }
  const workloads = { ...dataWorkloads(world), ...placementWorkloads(world) }
  // It waits ten seconds for a lock to end, and tests nothing about the network.
  delete workloads['late writes fenced off']
  const regular = Object.keys(workloads).filter((name) => !workloads[name]!.isRare)
  Object.assign(reads, { all: 0, inOneTrip: 0 })
  for (const name of sample(schedule, Object.keys(FAULTS))) {
    const gateway = cluster.nodes[0]!
    const oracle = await until('a leader of the system range', async () => {
      const [{ ranges }, ids] = await Promise.all([
        cluster.admin<RangesPage>(gateway, 'ranges/1'),
        cluster.ids(gateway),
      ])
      return cluster.nodes[ids.indexOf(ranges[0]!.leader!)]
    })
    const clients = startClients(workloads, random)
    FAULTS[name]!(cluster, [oracle, ...sample(schedule, cluster.nodes).filter((node) => node !== oracle)])
    const halfwayMs = performance.now() + faultMs / 2
    await Promise.all([pause(faultMs), clients.progressOf(ESSENTIAL, halfwayMs)])
    if (!cluster.heal()) onViolation(`"${name}" has touched no packet.`)
    await clients.progressOf(regular, performance.now())
    const { succeeded, failed } = await clients.stop()
    await checkHistory(history, dbs[0]!)
    say(`${name}: ${succeeded} calls succeeded, ${failed} failed`)
  }
  reportReads()
  await cluster.audit()
  await within('the clients to close', Promise.all(dbs.map((db) => db.close())))
}

createHosts()
const directory = mkdtempSync(join(tmpdir(), 'cordillera-network-'))
for (const mode of modes) {
  say(`${mode}, with --seed ${seed}`)
  const cluster = new LabCluster(onViolation)
  try {
    await cluster.start(join(directory, mode), mode === 'tls')
    await loadThroughRelays(cluster)
    await runFaults(cluster)
  } catch (error) {
    onViolation(inspect(error))
  }
  await cluster.close()
  if (violations > 0) break
}
if (violations === 0) rmSync(directory, { recursive: true })
say(violations === 0 ? 'Passed.' : `FAILED with ${violations} violations. Logs and data are in ${directory}.`)
process.exit(violations === 0 ? 0 : 1)
