import { join } from 'node:path'
import { connect as connectTo } from 'cordillera'
import { LocalCluster } from '../../tools/local-cluster.js'
import { changeSettings } from '../support/loads.js'
import { keyAt, newRecord, type Pair, type Store, type UserRecord } from './workloads.js'

export const version = () => 'Cordillera'

export async function start(directory: string) {
  const cluster = await LocalCluster.create({ directory: join(directory, 'cordillera') })
  await cluster.start()
  const { nodes } = cluster
  // The ranges stand for those of a larger data set, so they must not merge again.
  await changeSettings(cluster, { rangeMergeBytes: 0 })
  return { nodes, addresses: nodes.map((node) => node.peerAddress), close: () => cluster.close() }
}

export async function connect(addresses: string[], { ranges }: { ranges: number }): Promise<Store> {
  // Each key holds the kind of JSON value that belongs to its table.
  const db = connectTo<string, UserRecord | number>(addresses, { valueEncoding: 'json' })
  const startsOf = (table: string) => Array.from({ length: ranges }, (_, i) => keyAt(table, i / ranges))
  await db.presplit(['account', 'user'].flatMap(startsOf))
  const load = (entries: [string, UserRecord | number][]) =>
    db.batch(entries.map(([key, value]) => ({ type: 'put', key, value })))
  return {
    loadRecords: load,
    loadAccounts: load,
    read: (key) => db.get(key) as Promise<UserRecord | undefined>,
    insert: (key, record) => db.put(key, record),
    scan: async (key, limit) =>
      (await db.iterator({ gte: key, limit }).all()).map(([, record]) => record as UserRecord),
    update: (key) => db.put(key, newRecord()),
    modify: (key, field, text) =>
      db.update(key, (old) => ({ ...(old as UserRecord), [field]: text, changes: (old as UserRecord).changes + 1 })),
    transfer: (keys, decide) =>
      db.transaction(async (tx) => {
        const [source, target] = decide((await tx.getMany(keys)) as Pair<number>)
        await tx.put(keys[0], source)
        await tx.put(keys[1], target)
      }),
    balances: () => db.iterator<string, number>({ prefix: 'account' }).all(),
  }
}
