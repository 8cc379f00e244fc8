import { join } from 'node:path'
import { connect as connectTo } from 'cordillera'
import { LocalCluster } from '../../tools/local-cluster.js'
import { keyAt, newRecord } from './workloads.js'

export const version = () => 'Cordillera'

export async function start(directory) {
  const cluster = await LocalCluster.create({ directory: join(directory, 'cordillera') })
  await cluster.start()
  const { nodes } = cluster
  // The ranges stand for those of a larger data set, so they must not merge again.
  const headers = { 'content-type': 'application/json' }
  await nodes[0].json('/v1/admin/settings', { method: 'PUT', headers, body: '{"rangeMergeBytes":0}' })
  return { nodes, address: nodes.map((node) => node.peerAddress), close: () => cluster.close() }
}

export async function connect(addresses, { ranges }) {
  /** @type {import('cordillera').Cordillera<string, any>} */
  const db = connectTo(addresses, { valueEncoding: 'json' })
  const startsOf = (table) => Array.from({ length: ranges }, (_, i) => keyAt(table, i / ranges))
  await db.presplit(['account', 'user'].flatMap(startsOf))
  const load = (entries) => db.batch(entries.map(([key, value]) => ({ type: 'put', key, value })))
  return {
    loadRecords: load,
    loadAccounts: load,
    read: (key) => db.get(key),
    insert: (key, record) => db.put(key, record),
    scan: async (key, limit) => (await db.iterator({ gte: key, limit }).all()).map(([, record]) => record),
    update: (key) => db.put(key, newRecord()),
    modify: (key, field, text) => db.update(key, (old) => ({ ...old, [field]: text, changes: old.changes + 1 })),
    transfer: (keys, decide) =>
      db.transaction(async (tx) => {
        const [source, target] = decide(await tx.getMany(keys))
        await tx.put(keys[0], source)
        await tx.put(keys[1], target)
      }),
    balances: () => db.iterator({ prefix: 'account' }).all(),
  }
}
