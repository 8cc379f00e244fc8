import { once } from 'node:events'
import { expect, test } from 'vitest'
import { etcdClient } from './support/etcd.ts'
import { startCluster } from './support/scratch.ts'

test('the etcd3 client puts, compares, watches and holds a lease', async () => {
  const node = (await startCluster({ nodes: 1, initialRanges: 1, etcd: true })).nodes[0]!
  const etcd = etcdClient(node)
  const { revision } = (await etcd.put('app/a').value('1')).header
  const swap = () => etcd.if('app/a', 'Mod', '==', revision).then(etcd.put('app/a').value('2')).commit()
  expect([(await swap()).succeeded, (await swap()).succeeded]).toEqual([true, false])
  expect(await etcd.get('app/a').revision(revision)).toBe('1')

  const lease = etcd.lease(60)
  await lease.put('app/b').value('leased')
  expect((await lease.keepaliveOnce()).TTL).toBe('60')
  expect(await etcd.getAll().prefix('app/')).toEqual({ 'app/a': '2', 'app/b': 'leased' })

  const watcher = await etcd.watch().prefix('app/').withPreviousKV().create()
  const [[deleted, previous]] = await Promise.all([once(watcher, 'delete'), lease.revoke()])
  expect([String(deleted.key), String(previous.value)]).toEqual(['app/b', 'leased'])
  await watcher.cancel()

  expect(await etcd.maintenance.status()).toMatchObject({ version: '3.5.24', leader: '1' })
  expect((await etcd.cluster.memberList({})).members).toMatchObject([{ ID: '1', clientURLs: [node.etcdUrl] }])
  await expect(etcd.getUsers()).rejects.toThrow('use cordillera user')
})
