import { join } from 'node:path'
import { connect } from 'cordillera'
import { expect, test } from 'vitest'
import { LocalCluster } from '../tools/local-cluster.ts'
import { afterTest, scratchDirectory } from './support/scratch.ts'

test('a node shows the contention of a client that has logged in, and names no key', async () => {
  const directory = scratchDirectory()
  const cluster = await LocalCluster.create({ directory, tls: true, nodes: 1 })
  afterTest(() => cluster.close())
  await cluster.start()
  const node = cluster.nodes[0]!
  const db = connect(node.peerAddress, { tlsDir: join(directory, 'certs/admin') })
  afterTest(() => db.close())
  await db.put('stock', '150')
  const order = () =>
    db.transaction(async (tx) => {
      const stock = Number(await tx.get('stock'))
      // The 150 orders wait for at least 3 ms × 149 × 148 / 2 = 33 s in all.
      await new Promise((resolve) => setTimeout(resolve, 4))
      await tx.put('stock', `${stock - 1}`)
    })
  await Promise.all(Array.from({ length: 150 }, order))
  await expect
    .poll(async () => (await node.metrics()).get('cordillera_key_wait_seconds_total'), { timeout: 10_000 })
    .toBeGreaterThan(30)

  const { findings } = await node.json('/v1/admin/doctor')
  const finding = findings.find(({ code }) => code === 'RANGE_CONTENDED')!
  expect(finding.next).toMatch(/add.*min and max.*update/)
  const explanation = JSON.stringify(await node.json(`/v1/admin/ranges/${finding.ranges[0]}/explain`))
  expect(explanation).toContain('RANGE_CONTENDED')
  expect(explanation + JSON.stringify(finding)).not.toContain('stock')
})
