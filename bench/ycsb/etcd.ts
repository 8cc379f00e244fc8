import { Etcd3 } from 'etcd3'
import { EtcdCluster } from '../etcd/etcd-cluster.js'
import { versionOf } from './server-process.js'
import { newRecord } from './workloads.js'

export function version() {
  const number = versionOf('etcd')
  return number && `etcd ${number}`
}

export async function start(directory) {
  const cluster = await EtcdCluster.create({ directory })
  await cluster.start()
  return {
    nodes: cluster.nodes,
    address: cluster.nodes[0].url,
    // After the large transactions of the load, etcd 3.4 reads several times slower until it restarts.
    async restart() {
      await cluster.close()
      await cluster.start()
      return cluster.nodes[0].url
    },
    checkLeader: () => cluster.checkLeader(),
    close: () => cluster.close(),
  }
}

export async function connect(leaderUrl) {
  const { kv } = new Etcd3({ hosts: leaderUrl })
  const putOf = (key, value) => ({ key: Buffer.from(key), value: Buffer.from(JSON.stringify(value)) })
  const parse = (found) => found && JSON.parse(found.value)
  const range = async (from, to, limit = 0) =>
    (await kv.range({ key: Buffer.from(from), range_end: Buffer.from(to), limit })).kvs
  const load = (entries) => kv.txn({ success: entries.map(([key, value]) => ({ request_put: putOf(key, value) })) })

  /** A failed comparison returns the new values, so each retry takes only one round trip. */
  async function swap(keys, decide) {
    const gets = keys.map((key) => ({ request_range: { key: Buffer.from(key) } }))
    let reply = await kv.txn({ success: gets })
    do {
      const found = reply.responses.map((response) => response.response_range.kvs[0])
      reply = await kv.txn({
        compare: found.map(({ key, mod_revision }) => ({ key, target: 'Mod', result: 'Equal', mod_revision })),
        success: decide(found.map(parse)).map((value, i) => ({ request_put: putOf(keys[i], value) })),
        failure: gets,
      })
    } while (!reply.succeeded)
  }

  return {
    loadRecords: load,
    loadAccounts: load,
    read: async (key) => parse((await kv.range({ key: Buffer.from(key) })).kvs[0]),
    insert: (key, record) => kv.put(putOf(key, record)),
    // etcd counts all keys up to the end, whatever the limit, so it needs a close one.
    scan: async (key, limit, end) => (await range(key, end, limit)).map(parse),
    update: (key) => kv.put(putOf(key, newRecord())),
    modify: (key, field, text) => swap([key], ([old]) => [{ ...old, [field]: text, changes: old.changes + 1 }]),
    transfer: swap,
    balances: async () => (await range('account', 'account~')).map((found) => [`${found.key}`, parse(found)]),
  }
}
