import { sleep } from '@cordillera/base'
import { beforeEach, expect, test, vi } from 'vitest'
import { EtcdBackend } from '../etcd-backend.js'
import { leaseRow, renewedRow } from '../rows.js'
import type { InMemoryCluster } from '../testing/in-memory-cluster.js'
import { bytes } from '../testing/requests.js'
import { TestGateway } from '../testing/test-gateway.js'

let etcd: TestGateway
let cluster: InMemoryCluster
/** A lease of five seconds, with the key `a`. */
let lease: bigint

beforeEach(async () => {
  etcd = new TestGateway()
  cluster = etcd.cluster
  await etcd.revision(etcd.call())
  await cluster.pass(1_000)
  lease = await etcd.grant(5)
  await etcd.put('a', '', { lease })
})

const renew = () => etcd.leases.keepAlive({ id: lease }, etcd.call())

/** Expects that the key is still there just before `ms` have passed, and gone a second later. */
async function expectEndAfter(ms: number, gateway = etcd): Promise<void> {
  await cluster.pass(ms - 1)
  expect(await gateway.all()).toEqual(['a='])
  await cluster.pass(1_000)
  expect(await gateway.all()).toEqual([])
}

test('a lease ends within a second after its TTL', async () => {
  await expectEndAfter(5_000)
  expect((await etcd.timeToLive(lease)).ttl).toBe(-1)
  expect(etcd.streamStats).toMatchObject({ isReaper: true, leasesExpired: 1 })
})

test('each renewal starts the TTL again', async () => {
  for (let i = 0; i < 3; i++) {
    await cluster.pass(4_000)
    expect((await renew()).ttl).toBe(5)
  }
  await expectEndAfter(5_000)
})

test('a renewal just before the revocation commits saves the lease', async () => {
  const renewal = new Promise((resolve) => {
    cluster.beforeCommit = () => renew().then(resolve)
  })
  await cluster.clock.run(renewal)
  await expectEndAfter(5_000)
  expect(cluster.conflicts).toBe(1)
})

test.each([true, false])('no key outlives a lease that it joins during the expiry; one range: %s', async (isOne) => {
  cluster.isOneRange = isOne
  await cluster.pass(4_000)
  // The put reads before the expiry. It commits between the reaper's reads and the reaper's commit.
  cluster.beforeCommit = () =>
    new Promise<void>((resumePut) => {
      cluster.beforeCommit = () => {
        resumePut()
        return late
      }
    })
  const late: Promise<number> = etcd.put('late', '', { lease })
  await cluster.pass(3_000)
  await late
  expect(await etcd.all()).toEqual([])
})

test('a long pause counts as one second at most', async () => {
  await cluster.pass(1_000)
  cluster.clock.stall(60_000)
  await cluster.pass(2_900)
  expect(await etcd.timeToLive(lease)).toEqual({ ttl: 0, grantedTtl: 5, keys: ['a'] })
  await cluster.pass(2_100)
  expect(await etcd.all()).toEqual([])
})

test('a lease keeps its pace if a timestamp takes 700 ms, and the watch as long again', async () => {
  const { router } = cluster.node
  const open = router.watch
  vi.spyOn(router, 'watch').mockImplementation((plan) => {
    const watch = open(plan)
    const { sync, next } = watch
    const slowly =
      <Result>(act: () => Promise<Result>) =>
      () =>
        act().finally(() => sleep(cluster.clock, 700))
    return Object.assign(watch, { sync: () => sleep(cluster.clock, 700).then(sync), next: slowly(next) })
  })
  await etcd.close()
  etcd = new TestGateway(cluster)
  await etcd.put('a', '', { lease: await etcd.grant(30) })
  await cluster.pass(29_999)
  expect(await etcd.all()).toEqual(['a='])
  await cluster.pass(3_000)
  expect(await etcd.all()).toEqual([])
})

test('a new lease with the id of a revoked one gets its full TTL', async () => {
  await cluster.pass(4_000)
  await etcd.leases.revoke({ id: lease }, etcd.call())
  await etcd.put('a', '', { lease: await etcd.grant(5, lease) })
  await expectEndAfter(5_000)
})

test('the next reaper counts the TTL from its start', async () => {
  const next = new TestGateway(cluster)
  await cluster.pass(4_000)
  expect([etcd.streamStats.isReaper, next.streamStats.isReaper]).toEqual([true, false])
  await etcd.close()
  while (!next.streamStats.isReaper) await cluster.pass(100)
  await expectEndAfter(4_900, next)
})

test('the reaper deletes the keys that an interrupted revocation has left', async () => {
  const backend = new EtcdBackend(cluster.node, cluster.clock)
  await backend.transact(Number.POSITIVE_INFINITY, async (view) => {
    view.write(leaseRow(lease), undefined)
    view.write(renewedRow(lease), bytes('0'))
  })
  expect((await renew()).ttl).toBe(0)
  await expectEndAfter(5_000)
  expect(cluster.get(renewedRow(lease))).toBeUndefined()
})
