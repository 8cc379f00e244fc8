import { mkdirSync } from 'node:fs'
import { release } from 'node:os'
import { join } from 'node:path'
import { MongoClient } from 'mongodb'
import { freePorts } from '../../tools/local-cluster.js'
import { ServerProcess, versionOf } from './server-process.js'

const FLAGS = '--replSet ycsb --nounixsocket --quiet --wiredTigerCacheSizeGB 1 --oplogSize 2048 --slowms 10000'
/**
 * MongoDB's production notes turn glibc's `rseq` off, so that its allocator can keep a cache for
 * each core. From Linux 6.19 on, MongoDB refuses to start that way (SERVER-121912).
 */
const isNewKernel = release().localeCompare('6.19', 'en', { numeric: true }) >= 0
const TUNABLES = { GLIBC_TUNABLES: `glibc.pthread.rseq=${isNewKernel ? 1 : 0}` }

export function version() {
  const number = versionOf('mongod')
  return number && `MongoDB ${number}`
}

export async function start(directory) {
  const ports = await freePorts(3)
  const nodes = ports.map((port, i) => {
    const path = join(directory, `mongodb-${i + 1}`)
    mkdirSync(path)
    const args = [...FLAGS.split(' '), '--dbpath', path, '--bind_ip', '127.0.0.1', '--port', `${port}`]
    const env = { ...TUNABLES, ...process.env }
    return new ServerProcess('mongod', args, { logPath: `${path}.log`, signal: 'SIGKILL', env })
  })
  const hosts = ports.map((port) => `127.0.0.1:${port}`)
  const first = new MongoClient(`mongodb://${hosts[0]}/?directConnection=true`, { serverSelectionTimeoutMS: 1_000 })
  const command = async (body) => (await first.connect()).db('admin').command(body)
  const members = hosts.map((host, _id) => ({ _id, host }))
  await nodes[0].waitUntil(() => command({ replSetInitiate: { _id: 'ycsb', members } }))
  await nodes[0].waitUntil(async () => {
    const states = (await command({ replSetGetStatus: 1 })).members.map((member) => member.stateStr)
    return states.sort().join() === 'PRIMARY,SECONDARY,SECONDARY'
  })
  await first.close()
  const address = `mongodb://${hosts}/?replicaSet=ycsb`
  return { nodes, address, close: () => Promise.all(nodes.map((node) => node.kill())) }
}

export async function connect(address) {
  const client = await new MongoClient(address, {
    w: 'majority',
    journal: true,
    readConcernLevel: 'majority',
  }).connect()
  /** @type {import('mongodb').Collection<any>[]} */
  const [records, accounts] = ['records', 'accounts'].map((name) => client.db('ycsb').collection(name))

  async function transfer(keys, decide, session) {
    const found = await accounts.find({ _id: { $in: keys } }, { session }).toArray()
    const balances = decide(keys.map((key) => found.find(({ _id }) => _id === key).balance))
    const writes = keys.map((_id, i) => ({
      updateOne: { filter: { _id }, update: { $set: { balance: balances[i] } } },
    }))
    // In the order of the keys, two transfers cannot abort each other.
    await accounts.bulkWrite(keys[0] < keys[1] ? writes : writes.reverse(), { session })
  }

  return {
    loadRecords: (entries) => records.insertMany(entries.map(([_id, record]) => ({ _id, ...record }))),
    loadAccounts: (entries) => accounts.insertMany(entries.map(([_id, balance]) => ({ _id, balance }))),
    read: (_id) => records.findOne({ _id }),
    insert: (_id, record) => records.insertOne({ _id, ...record }),
    scan: (key, limit) =>
      records.find({ _id: { $gte: key } }, { sort: { _id: 1 }, limit, singleBatch: true }).toArray(),
    update: (_id, field, text) => records.updateOne({ _id }, { $set: { [field]: text } }),
    modify: (_id, field, text) => records.findOneAndUpdate({ _id }, { $set: { [field]: text }, $inc: { changes: 1 } }),
    transfer: (keys, decide) =>
      client.withSession((session) =>
        session.withTransaction(() => transfer(keys, decide, session), { readConcern: { level: 'snapshot' } }),
      ),
    balances: async () => (await accounts.find().toArray()).map(({ _id, balance }) => [_id, balance]),
  }
}
