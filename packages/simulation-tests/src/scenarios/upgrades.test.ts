import { Buffer } from 'node:buffer'
import { Protocol, promised, type Release, silentLogger, sleep } from '@cordillera/base'
import { ClusterClient } from '@cordillera/node'
import { keyspacePrefix, WRITE_SINCE } from '@cordillera/ranges'
import {
  FIRST_RELEASE,
  NEXT_RELEASE,
  ProcessClock,
  type SimulatedClusterOptions,
  type SimulatedNode,
  THIS_RELEASE,
  VirtualTransport,
} from '@cordillera/simulator'
import { afterEach, expect, onTestFinished, test, vi } from 'vitest'
import { SimulatedCluster } from '../simulated-cluster.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'

const [OLD, NEW] = [THIS_RELEASE.newest, NEXT_RELEASE.newest]
const KEY = `${keyspacePrefix('default')}key`

let cluster: SimulatedCluster

afterEach(() => {
  expect([...cluster.failures, ...cluster.checker.violations, ...cluster.upgradeChecker.violations]).toEqual([])
})

const machine = (number: number): SimulatedNode => cluster.machines[number - 1]!
const protocols = (): number[] => cluster.nodes().map(({ protocol }) => protocol.current)
const settle = <T>(promise: Promise<T>): Promise<T> => cluster.settle(promise, 30_000)
const command = (name: 'status' | 'hold' | 'finalize') => settle(machine(1).node!.upgrades[name]())

async function until(isDone: () => boolean): Promise<void> {
  expect(await cluster.clock.runUntil(isDone, 90_000)).toBe(true)
}

async function bootstrap(
  options: Partial<SimulatedClusterOptions> = {},
  releases: readonly Release[] = [],
): Promise<void> {
  cluster = new SimulatedCluster({ seed: 3, runTurns: eventLoopTurns, ranges: 2, ...options })
  for (const [i, release] of releases.entries()) machine(i + 1).installed = release
  cluster.startAll()
  await until(() => cluster.isReady() && cluster.isWhole())
}

/** Restarts the machines in turn, and gives each time to rejoin or to be refused. */
async function restart(release: Release, ...numbers: number[]): Promise<void> {
  for (const one of numbers.map(machine)) {
    one.close()
    await until(() => one.status.kind !== 'closing')
    one.installed = release
    one.start()
    await cluster.clock.run(3_000)
  }
}

function expectRefused(number: number, code: string): void {
  const error = { code, message: expect.stringContaining(NEXT_RELEASE.name) }
  expect(machine(number).status).toMatchObject({ kind: 'failed', error })
}

type Asked = Pick<ClusterClient, 'router'>

function put({ router }: Asked, value: string): Promise<void> {
  return settle(
    new Promise((resolve, reject) => {
      router.put(KEY, Buffer.from(value), cluster.clock.now() + 9_000, (error) => (error ? reject(error) : resolve()))
    }),
  )
}

function get({ router }: Asked): Promise<string> {
  return settle(
    new Promise((resolve, reject) => {
      router.get(KEY, cluster.clock.now() + 9_000, (error, row) =>
        error ? reject(error) : resolve(`${row && Buffer.from(row.value)}`),
      )
    }),
  )
}

function platformOf(name: string, release: Release) {
  const clock = new ProcessClock(cluster.clock)
  const host = cluster.network.host(`${name}:1`)
  host.powerOn()
  return {
    clock,
    release,
    random: cluster.fork(),
    logger: silentLogger,
    transport: new VirtualTransport({ host, clock }),
  }
}

function connect(name: string, release: Release): Promise<ClusterClient> {
  return settle(ClusterClient.connect([machine(1).address], 10_000, platformOf(name, release)))
}

test('a new cluster begins with the newest protocol that all of its nodes read', async () => {
  await bootstrap({}, [NEXT_RELEASE, THIS_RELEASE, NEXT_RELEASE])
  expect(protocols()).toEqual([OLD, OLD, OLD])
  await bootstrap({}, [NEXT_RELEASE, NEXT_RELEASE, NEXT_RELEASE])
  expect(protocols()).toEqual([NEW, NEW, NEW])
  expect(await command('status')).toMatchObject({ protocol: NEW, next: null, waitingFor: [] })
})

test('nodes can go back until the upgrade is finalized', async () => {
  await bootstrap()
  await restart(NEXT_RELEASE, 1, 2, 3)
  await put(machine(3).node!, 'by the new release')
  expect((await command('status')).finalizesAt).not.toBeNull()
  await expect(machine(1).node!.upgrades.need(NEW, 'it')).rejects.toMatchObject({ code: 'UPGRADE_PENDING' })
  await restart(THIS_RELEASE, 2, 3)
  expect(await get(machine(3).node!)).toBe('by the new release')
  expect(machine(1).node!.upgrades.row.plan).toBeNull()
  await expect(command('finalize')).rejects.toMatchObject({ code: 'CONFLICT', details: { nodes: [2, 3] } })

  await restart(NEXT_RELEASE, 2, 3)
  await command('finalize')
  await machine(1).node!.upgrades.need(NEW, 'it')
  machine(3).crash('power-lost')
  await restart(THIS_RELEASE, 3)
  expectRefused(3, 'DIRECTORY_INVALID')
})

test('frequent restarts do not postpone finalizing', async () => {
  await bootstrap({ finalizeAfterMs: 15_000 })
  await restart(NEXT_RELEASE, 1, 2, 3, 1, 2)
  expect(protocols()).toEqual([OLD, OLD, OLD])
  await restart(NEXT_RELEASE, 3, 1, 2, 3)
  expect(protocols()).toEqual([NEW, NEW, NEW])
})

test('a hold from before the upgrade lasts, and finalizing writes to no idle range', async () => {
  await bootstrap({ finalizeAfterMs: 0 })
  await command('hold')
  await restart(NEXT_RELEASE, 1, 2, 3)
  await settle(machine(1).node!.placement.setSettings({ placementEnabled: false }))
  await cluster.clock.run(20_000)
  expect(protocols()).toEqual([OLD, OLD, OLD])
  const applied = () =>
    machine(1).replicas.flatMap(({ state }) => (state.descriptor.rangeId > 1 ? state.appliedIndex : []))
  const before = applied()
  const findings = async () =>
    (await settle(machine(2).node!.doctor())).findings.filter(({ code }) => code === 'UPGRADE_WAITING')
  expect(await findings()).toMatchObject([{ severity: 'info', cause: expect.stringContaining('held') }])
  expect(await command('finalize')).toMatchObject({ protocol: NEW, held: false })
  expect(protocols()).toEqual([NEW, NEW, NEW])
  await cluster.clock.run(5_000)
  expect(applied()).toEqual(before)
  expect(await findings()).toEqual([])
})

test('a dead node does not block the command, and returns only with the new release', async () => {
  await bootstrap({ finalizeAfterMs: 0 })
  await restart(NEXT_RELEASE, 1, 2)
  const { nodeId } = machine(3).node!.identity
  machine(3).crash('power-lost')
  await cluster.clock.run(10_000)
  expect(protocols()).toEqual([OLD, OLD])
  expect((await command('finalize')).waitingFor).toEqual([`Node ${nodeId} is away, and can return only with 2.0.0.`])
  await put(machine(1).node!, 'meanwhile')
  await restart(THIS_RELEASE, 3)
  expectRefused(3, 'HANDSHAKE_REFUSED')
  await restart(NEXT_RELEASE, 3)
  machine(1).crash('killed')
  expect(await get(machine(3).node!)).toBe('meanwhile')
})

test('a decommissioned node that missed finalizing raises its protocol before it gets replicas', async () => {
  await bootstrap({ nodes: 4 })
  await restart(NEXT_RELEASE, 1, 2, 3, 4)
  const { nodeId } = machine(4).node!.identity
  const { placement } = machine(1).node!
  await settle(placement.startOperator({ kind: 'decommission', nodeId }))
  await until(() => machine(4).replicas.length === 0)
  machine(4).pause()
  await command('finalize')
  machine(4).resume()
  await settle(placement.startOperator({ kind: 'recommission', nodeId }))
  await until(() => machine(4).replicas.length > 0)
  await restart(THIS_RELEASE, 4)
  expectRefused(4, 'DIRECTORY_INVALID')
})

test('a joiner adopts the protocol of the cluster, or is told which release to install', async () => {
  await bootstrap({ late: 2 })
  await restart(NEXT_RELEASE, 4)
  expect(protocols()).toEqual([OLD, OLD, OLD, OLD])
  await restart(NEXT_RELEASE, 1, 2, 3)
  await command('finalize')
  await restart(THIS_RELEASE, 5)
  expectRefused(5, 'JOIN_REFUSED')
  await restart(NEXT_RELEASE, 5)
  expect(protocols()).toEqual([NEW, NEW, NEW, NEW, NEW])
})

test('a node whose disk fails while it raises its protocol tries again', async () => {
  await bootstrap()
  await restart(NEXT_RELEASE, 1, 2, 3)
  machine(3).failDisk(machine(3).identityDisk, 'sync')
  await command('finalize')
  await until(() => protocols().join() === [NEW, NEW, NEW].join() && cluster.isWhole())
})

test('clients of both releases work before and after the upgrade, and the status lists them', async () => {
  await bootstrap()
  const [old, next] = [await connect('old', THIS_RELEASE), await connect('next', NEXT_RELEASE)]
  await put(next, 'before')
  expect(await get(old)).toBe('before')
  await restart(NEXT_RELEASE, 1, 2, 3)
  await command('finalize')
  await settle(machine(1).node!.placement.startOperator({ kind: 'merge', rangeId: 2 }))
  await until(() => machine(1).replicas.length === 2)
  const late = await connect('late', THIS_RELEASE)
  for (const [i, client] of [old, next, late].entries()) {
    await put(client, `after ${i}`)
    expect(await get(old)).toBe(`after ${i}`)
  }
  expect((await command('status')).clients).toEqual([
    { release: '1.0.0', count: 2 },
    { release: '2.0.0', count: 1 },
  ])
})

test('a client that does not know the protocol yet asks a node before it refuses a gated write', async () => {
  const before = { ...WRITE_SINCE.guard }
  Object.assign(WRITE_SINCE.guard, { ttlMs: NEW })
  onTestFinished(() => void Object.assign(WRITE_SINCE.guard, before))
  const putAtOnce = (name: string) => {
    const { router } = ClusterClient.start([machine(1).address], platformOf(name, NEXT_RELEASE))
    const deadlineMs = cluster.clock.now() + 9_000
    return settle(
      promised<number>((done) => router.put(KEY, Buffer.from(name), deadlineMs, done, { guard: { ttlMs: 60_000 } })),
    )
  }
  await bootstrap()
  await restart(NEXT_RELEASE, 1, 2, 3)
  await expect(putAtOnce('early')).rejects.toMatchObject({ code: 'UPGRADE_PENDING' })
  await command('finalize')
  await putAtOnce('late')
  expect(await get(machine(2).node!)).toBe('late')
})

test('a batch may add only once an upgrade from the first release is finalized', async () => {
  await bootstrap({ oldRelease: FIRST_RELEASE })
  const [old, client] = [await connect('old', FIRST_RELEASE), await connect('new', THIS_RELEASE)]
  const add = ({ router }: Asked) =>
    settle(router.transactions.write([{ kind: 'add', key: KEY, by: 2 }], cluster.clock.now() + 9_000))
  for (const number of [1, 2, 3]) {
    await restart(THIS_RELEASE, number)
    for (const asked of [machine(number).node!, client])
      await expect(add(asked)).rejects.toMatchObject({ code: 'UPGRADE_PENDING' })
  }
  await command('finalize')
  for (const asked of [machine(2).node!, client]) await add(asked)
  expect(await get(old)).toBe('4')
})

test('an add may have a bound only once an upgrade from protocol 2 is finalized', async () => {
  const second = { name: '0.2.0', newest: Protocol.addInBatches }
  await bootstrap({ oldRelease: second })
  const client = await connect('new', THIS_RELEASE)
  const deadlineMs = () => cluster.clock.now() + 9_000
  const adds = [
    () => client.router.transactions.write([{ kind: 'add', key: KEY, by: 2, min: 0 }], deadlineMs()),
    () => promised((done) => client.router.modify(KEY, { step: 'add', by: 2, max: 4 }, deadlineMs(), done)),
  ]
  for (const number of [1, 2, 3]) {
    await restart(THIS_RELEASE, number)
    for (const add of adds) await expect(settle(add())).rejects.toMatchObject({ code: 'UPGRADE_PENDING' })
  }
  await command('finalize')
  for (const add of adds) await settle(add())
  expect(await get(client)).toBe('4')
})

test('a node that has just joined reports no pending upgrade', async () => {
  await bootstrap({ late: 1 })
  machine(4).start()
  await until(() => machine(4).node !== undefined)
  const { protocol, router } = machine(4).node!
  expect(protocol.current).toBe(FIRST_RELEASE.newest)
  const add = () => router.transactions.write([{ kind: 'add', key: KEY, by: 2 }], cluster.clock.now() + 9_000)
  const addOnceReached = (): Promise<number> =>
    add().catch((error) => {
      expect(error.code).toBe('UNAVAILABLE')
      return sleep(cluster.clock, 0.1).then(addOnceReached)
    })
  await settle(addOnceReached())
  expect(await get(machine(1).node!)).toBe('2')
})

test('the gateway checks the right neighbour of a merge while the driver may be too old to', async () => {
  await bootstrap({}, [FIRST_RELEASE, FIRST_RELEASE, FIRST_RELEASE])
  const { placement } = machine(1).node!
  const call = vi.spyOn(placement, 'call')
  const refusal = placement.startOperator({ kind: 'merge', rangeId: 2, rightVersion: 7 }).catch((error) => error)
  expect(await settle(refusal)).toMatchObject({ code: 'CONFLICT' })
  expect(call.mock.calls.map(([{ name }]) => name)).not.toContain('start-operator')
})
