import { Buffer } from 'node:buffer'
import { hasCode, sleep } from '@cordillera/base'
import type { ClusterClient } from '@cordillera/node'
import { keyspacePrefix } from '@cordillera/ranges'
import { type Router, runTransaction } from '@cordillera/router'
import { ProcessClock } from '@cordillera/simulator'
import { beforeEach, describe, expect, it, vi } from 'vitest'
import { SimulatedCluster } from '../simulated-cluster.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'
import { connect, get, put, transactionHost } from '../workloads/requests.js'

/** The keys are in two ranges. */
const PRIMARY = `${keyspacePrefix('default')}1`
const SECONDARY = `${keyspacePrefix('default')}u`
const HOST = 'client:1'
const value = Buffer.from('new')

let cluster: SimulatedCluster
let client: ClusterClient
let clientClock: ProcessClock

const until = <T>(work: Promise<T>): Promise<T> => cluster.settle(work, 20_000)
const deadline = (): number => cluster.clock.now() + 10_000

beforeEach(async () => {
  cluster = new SimulatedCluster({ seed: 11, runTurns: eventLoopTurns, ranges: 2 })
  cluster.startAll()
  expect(await cluster.clock.runUntil(() => cluster.isReady(), 30_000)).toBe(true)
  clientClock = new ProcessClock(cluster.clock)
  client = await until(connect(cluster, HOST, cluster.machines, clientClock))
  for (const key of [PRIMARY, SECONDARY]) await until(put(client, key, 'old', deadline(), {}))
})

/** True if no leader has an intent or a record. */
function isClean(): boolean {
  return cluster.machines
    .flatMap(({ replicas }) => replicas)
    .every(({ core, state }) => core.role !== 'leader' || state.metadata.transactions.isEmpty)
}

async function writeBoth({ transactions }: Router, outcome: 'commits' | 'aborts'): Promise<void> {
  const first = { kind: 'put', key: PRIMARY, value, ...(outcome === 'aborts' && { guard: { ifVersion: 0 } }) } as const
  const written = transactions.write([first, { kind: 'put', key: SECONDARY, value }], deadline())
  const hasFailed = await written.then(
    () => false,
    (error) => hasCode(error, 'VERSION_MISMATCH'),
  )
  expect(hasFailed).toBe(outcome === 'aborts')
  expect(isClean()).toBe(false)
}

describe.each(['commits', 'aborts'] as const)('right after a batch over two ranges %s', (outcome) => {
  it('a client that closes leaves no key locked', async () => {
    const closed = writeBoth(client.router, outcome).then(() => client.close())
    expect(await until(closed.then(isClean))).toBe(true)
  })

  it('a node that drains its router leaves no key locked', async () => {
    const { router } = cluster.nodes()[0]!
    const drained = writeBoth(router, outcome).then(() => router.drain())
    expect(await until(drained.then(isClean))).toBe(true)
    expect(router.transactions.stepSender.cleanups.size).toBe(0)
  })

  it('a client closes promptly although the cluster has died', async () => {
    const tookMs = writeBoth(client.router, outcome).then(async () => {
      for (const machine of cluster.machines) machine.crash('killed')
      const startMs = cluster.clock.now()
      await client.close()
      return cluster.clock.now() - startMs
    })
    expect(await until(tookMs)).toBeLessThan(600)
  })
})

it('the next sweep unlocks the keys of a client that exits right after its commit', async () => {
  const exit = (): void => {
    clientClock.kill()
    cluster.network.host(HOST).killProcess()
  }
  await until(writeBoth(client.router, 'commits').then(exit))
  expect(await cluster.clock.runUntil(isClean, 1_500)).toBe(true)
})

it.each([
  ['commits if a value that it read and locked expires later', 60_000, [true]],
  ['runs again if a value that it read and locked expires before the commit', 500, [true, false]],
])('a serializable transaction %s', async (_, ttlMs, expected) => {
  await until(put(client, SECONDARY, 'old', deadline(), { ttlMs }))
  const { transactions } = client.router
  const send = transactions.stepSender.send.bind(transactions.stepSender)
  vi.spyOn(transactions.stepSender, 'send').mockImplementation(async (key, step, ...rest) => {
    if (step.step === 'commit') {
      await sleep(cluster.clock, 2_000)
      // Unless a reader sees the expiry, the commit may take a spare timestamp from before it.
      expect((await get(client, SECONDARY, deadline())).value).toBe(ttlMs < 2_000 ? null : 'old')
    }
    return send(key, step, ...rest)
  })
  const host = transactionHost(client, cluster.clock, deadline())
  const wasFound: boolean[] = []
  await until(
    runTransaction(
      { ...host, commit: (change) => transactions.commit(change, deadline()) },
      'serializable',
      async (view) => {
        wasFound.push((await view.get(SECONDARY)) !== undefined)
        for (const key of [PRIMARY, SECONDARY]) view.write(key, value)
      },
    ),
  )
  expect(wasFound).toEqual(expected)
})

it('leaders leave a slow cleanup to its coordinator', async () => {
  const { stepSender } = client.router.transactions
  const resolve = stepSender.resolve.bind(stepSender)
  vi.spyOn(stepSender, 'resolve').mockImplementation(async (...call) => {
    await sleep(clientClock, 4_800)
    return resolve(...call)
  })
  const takeovers = cluster.nodes().map(({ router }) => vi.spyOn(router.transactions.stepSender, 'resolve'))
  await until(writeBoth(client.router, 'commits'))
  expect(await cluster.clock.runUntil(isClean, 6_000)).toBe(true)
  for (const takeover of takeovers) expect(takeover).not.toHaveBeenCalled()
})
