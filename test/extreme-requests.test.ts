import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { inspect } from 'node:util'
import { expect, test } from 'vitest'
import { LocalCluster, type NodeProcess } from '../tools/local-cluster.ts'
import { changeAccess } from './support/change-access.ts'
import { eventually } from './support/eventually.ts'
import { etcdTargets } from './support/extreme/etcd-targets.ts'
import { httpTargets } from './support/extreme/http-targets.ts'
import { MaliciousClients } from './support/extreme/peer-targets.ts'
import { ExtremeValueGenerator, OTHERS_KEYS, OWN_KEYS, type Target } from './support/extreme/values.ts'
import { afterTest, scratchDirectory } from './support/scratch.ts'
import { sized } from './support/sized.ts'

/**
 * Sends well-formed but extreme requests to all ports of three nodes. They are generated from the
 * tables of routes, calls, write steps and etcd methods, so a new entry there is tested by itself.
 *
 * A seed fixes the generator's choices, but not the order in which concurrent requests arrive.
 * `CORDILLERA_SEED=7` chooses a seed, and `CORDILLERA_TARGETS=^POST` chooses targets by name.
 */
const { CORDILLERA_SEED, CORDILLERA_TARGETS = '' } = process.env
const SEEDS = Number(CORDILLERA_SEED) > 0 ? [Number(CORDILLERA_SEED)] : sized([1], [1, 2, 3, 4])
const ONLY = new RegExp(CORDILLERA_TARGETS)
/** Requests to ranges share frames and log entries, so they cost far less than the others. */
const RANGE_LOAD = { requests: sized(2_500, 44_000), concurrency: 256 }
const OTHER_LOAD = { requests: sized(1_200, 6_000), concurrency: 48 }
const PROBE = new URL('support/extreme/node-probe.ts', import.meta.url).href

interface Results {
  /** The number of each outcome, by the target's name. */
  readonly tally: Map<string, Record<string, number>>
  /** The first request of each target that was answered with an internal error. */
  readonly internalErrors: string[]
}

test.for(SEEDS)('extreme requests stop no node and no range (seed %i)', { timeout: 600_000 }, async (seed) => {
  const directory = scratchDirectory()
  const runtimeFlags = ['--import', PROBE]
  const cluster = await LocalCluster.create({ directory, initialRanges: 1, tls: true, etcd: true, runtimeFlags })
  afterTest(() => cluster.close())
  for (const node of cluster.nodes) node.start()
  await cluster.waitUntilReady(180_000)
  const { nodes } = cluster
  const first = nodes[0]!
  const token = await createUser(first)
  writeFileSync(join(directory, 'token'), token)
  const clients = await MaliciousClients.start(first, join(directory, 'token'))
  const routes = await httpTargets(nodes, token, () => clients.ranges.map(({ rangeId }) => rangeId))
  const others = [...routes, ...clients.callTargets(first), ...etcdTargets(nodes)]
  // Ranges record changes, and have a history to reset, only in spans that were watched.
  await clients.watchOwnKeys()

  const results: Results = { tally: new Map(), internalErrors: [] }
  const { tally, internalErrors } = results
  await Promise.all([
    sendAll(2 * seed, others, OTHER_LOAD, nodes, results),
    sendAll(2 * seed + 1, clients.rangeTargets(), RANGE_LOAD, nodes, results),
  ])
  expect([...faultsOf(nodes), ...internalErrors]).toEqual([])
  await clients.close()
  for (const node of nodes) await expectServing(node)
  expect(faultsOf(nodes)).toEqual([])

  // The test would show nothing if, for example, a lost login got all requests refused.
  expect([...tally.values()].filter(({ ok }) => ok !== undefined).length).toBeGreaterThan(tally.size / 2)
})

/** Returns the token of a user who may write below `a/`, and read below `b/`. */
async function createUser(node: NodeProcess): Promise<string> {
  await changeAccess(node, { action: 'grant', role: 'narrow', access: 'write', keyspace: 'default', prefix: 'a/' })
  await changeAccess(node, { action: 'grant', role: 'narrow', access: 'read', keyspace: 'default', prefix: 'b/' })
  await changeAccess(node, { action: 'set-user', user: 'narrow', roles: ['narrow'] })
  return (await changeAccess(node, { action: 'create-token', user: 'narrow' })).token!
}

/** Stops early if a node ends. */
async function sendAll(seed: number, all: Target[], load: typeof RANGE_LOAD, nodes: NodeProcess[], results: Results) {
  const { tally, internalErrors } = results
  const targets = all.filter(({ name }) => ONLY.test(name))
  if (targets.length === 0) return
  const weighted = targets.flatMap((target) => new Array<Target>(target.weight).fill(target))
  let [drawn, sent] = [0, 0]
  const sendInTurn = async (): Promise<void> => {
    while (sent < load.requests && nodes.every(({ isRunning }) => isRunning)) {
      const values = new ExtremeValueGenerator(seed * 2 ** 32 + drawn)
      // Every target gets a request before chance takes over.
      const { name, send } = targets[drawn++] ?? values.pick(weighted)
      const { request, outcome } = await send(values)
      const outcomes = tally.get(name) ?? {}
      tally.set(name, { ...outcomes, [outcome]: (outcomes[outcome] ?? 0) + 1 })
      if (outcome === 'unsent') await nextTurn()
      else sent++
      if (outcome === 'INTERNAL' && outcomes.INTERNAL === undefined)
        internalErrors.push(`${name}: ${inspect(request, { depth: 6, maxStringLength: 200, maxArrayLength: 5 })}`)
    }
  }
  await Promise.all(Array.from({ length: load.concurrency }, sendInTurn))
}

/** A failed replica, a broken assertion and an exception in a handler are all logged as errors. */
function faultsOf(nodes: NodeProcess[]): string[] {
  const errors = nodes.flatMap((node) => node.log(Number.POSITIVE_INFINITY).match(/^.*"level":"error".*/gm) ?? [])
  const ended = nodes.filter(({ isRunning }) => !isRunning).map(({ name }) => `${name} has ended`)
  return [...ended, ...new Set(errors.map((line) => line.slice(line.indexOf('"event"'))))]
}

/** The senders have left, so the node must write and read every key that they could have locked. */
async function expectServing(node: NodeProcess): Promise<void> {
  for (const key of [...OTHERS_KEYS, ...OWN_KEYS]) {
    const path = `/v1/kv/${encodeURIComponent(key)}`
    await eventually(`${node.name} writes and reads ${key}`, async () => {
      expect(await (await node.fetch(path, { method: 'PUT', body: node.name })).text()).toBe('')
      expect(await (await node.fetch(path)).text()).toBe(node.name)
      return true
    })
  }
  await eventually(`${node.name} scans all keys`, () => node.json('/v1/kv?prefix=&values=false&limit=10000'))
}
