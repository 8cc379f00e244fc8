import { setTimeout as pause } from 'node:timers/promises'
import { connect } from 'cordillera'
import { Etcd3 } from 'etcd3'
import { besideEtcd } from './etcd/etcd-cluster.mjs'
import { atLeast, atMost, exitCodeOf, printClaims, verdictsOf } from './support/claims.mjs'
import { readFlags } from './support/flags.mjs'
import { describeRun, recordRun } from './support/run-record.mjs'

/**
 * Counters, locks and sessions through `connect()`, beside three etcd nodes through gRPC. Each
 * contender has a session or a lease of its own. Exits with 1 if a claim is broken.
 */
const flags = readFlags('coordination', {
  seconds: { help: 'length of each measurement', default: 5, quick: 0.5 },
  calls: { help: 'increments in flight', default: 256 },
  contenders: { help: 'clients that compete for the lock', default: 8 },
  sessions: { help: 'sessions, each with one key', default: 10_000, quick: 200 },
  overload: { help: 'seconds of overload; a key lasts 15', default: 40, quick: 1 },
})
const WARMUP_SECONDS = flags.quick ? 0.2 : 3
/** Five times as many as a client sends at once. */
const OVERLOAD_CALLS = flags.quick ? 5_000 : 20_000

process.exitCode = await besideEtcd({ data: flags.data }, compare)

async function compare({ cluster, etcd: etcdCluster, version }) {
  const db = connect(cluster.nodes.map((node) => node.peerAddress))
  const etcd = new Etcd3({ hosts: etcdCluster.nodes[0].url })
  try {
    const figures = {
      addsPerSec: await measureAdds(db),
      // Under contention most attempts of the loop fail, so etcd gets its best number of callers.
      etcdSwapsPerSec: Math.max(await measureSwaps(etcd, 1), await measureSwaps(etcd, 4)),
      handOversPerSec: await measureHandOvers(flags.contenders, () => ownLock(db)),
      etcdHandOversPerSec: await measureHandOvers(flags.contenders, () => etcdLock(etcd)),
      ...(await overloadSessions(db)),
    }
    return report(version, figures)
  } finally {
    etcd.close()
    await db.close()
  }
}

/**
 * Repeats each call in a loop of its own. Returns the calls per second, and the number of all
 * calls.
 */
async function repeat(calls, seconds = flags.seconds) {
  let [count, isOver] = [0, false]
  const loops = calls.map(async (call) => {
    for (; !isOver; count++) await call()
  })
  await pause(WARMUP_SECONDS * 1_000)
  const [before, startMs] = [count, performance.now()]
  await pause(seconds * 1_000)
  const perSecond = Math.round((count - before) / ((performance.now() - startMs) / 1_000))
  isOver = true
  await Promise.all(loops)
  return { perSecond, count }
}

async function measureAdds(db) {
  const { perSecond, count } = await repeat(new Array(flags.calls).fill(() => db.add('counter')))
  if ((await db.add('counter', 0)) !== count) throw new Error('the counter differs from the number of adds')
  return perSecond
}

/** A failed swap returns the current value, so each attempt is one request. */
async function measureSwaps({ kv }, callers) {
  const key = Buffer.from(`counter-${callers}`)
  const swapper = () => {
    let known = { value: 0, mod_revision: 0 }
    return async () => {
      for (let isDone = false; !isDone; ) {
        const value = Buffer.from(String(Number(String(known.value)) + 1))
        const { succeeded, header, responses } = await kv.txn({
          compare: [{ key, target: 'Mod', result: 'Equal', mod_revision: known.mod_revision }],
          success: [{ request_put: { key, value } }],
          failure: [{ request_range: { key } }],
        })
        known = succeeded ? { value, mod_revision: header.revision } : responses[0].response_range.kvs[0]
        isDone = succeeded
      }
    }
  }
  return (await repeat(Array.from({ length: callers }, swapper))).perSecond
}

async function measureHandOvers(contenders, newLock) {
  const locks = await Promise.all(Array.from({ length: contenders }, newLock))
  let isHeld = false
  const turns = locks.map((lock) => async () => {
    const release = await lock()
    if (isHeld) throw new Error('two contenders hold the lock')
    isHeld = true
    await new Promise(setImmediate)
    isHeld = false
    await release()
  })
  return (await repeat(turns)).perSecond
}

function ownLock(db) {
  const session = db.session()
  return async () => {
    const lock = await session.lock('contended')
    return () => lock.release()
  }
}

/**
 * etcd's own lock service, which queues inside the server. The package `etcd3` has no stub for it.
 */
async function etcdLock(etcd) {
  const { ID } = await etcd.leaseClient.leaseGrant({ TTL: 600 })
  const client = await etcd.pool.withConnection('KV', ({ client }) => client)
  const same = (bytes) => bytes
  const call = (method, request) =>
    new Promise((resolve, reject) => {
      const done = (error, reply) => (error ? reject(error) : resolve(reply))
      client.makeUnaryRequest(`/v3lockpb.Lock/${method}`, same, same, request, done)
    })
  // In protobuf: field 1 is the name or the key, and field 2 of a request is the lease.
  const request = Buffer.concat([bytesField(1, Buffer.from('contended')), Buffer.from([2 << 3, ...varint(BigInt(ID))])])
  return async () => {
    const reply = await call('Lock', request)
    // The reply has a header, and then the key as field 2. Both are shorter than 128 bytes.
    const key = reply.subarray(2 + reply[1] + 2)
    return () => call('Unlock', bytesField(1, key))
  }
}

function bytesField(number, bytes) {
  return Buffer.concat([Buffer.from([(number << 3) | 2, bytes.length]), bytes])
}

function varint(value) {
  return value < 128n ? [Number(value)] : [Number(value & 127n) | 128, ...varint(value >> 7n)]
}

/** A session puts a lost key again, so a watch counts the losses. */
async function overloadSessions(db) {
  const sessions = Array.from({ length: flags.sessions }, () => db.session())
  await Promise.all(sessions.map((session, i) => session.put(`members/${i}`, 'here')))
  const watch = db.watch({ prefix: 'members/' })
  await watch.started
  const lost = new Set()
  const watching = (async () => {
    for await (const { events } of watch) {
      for (const { key } of events) if (key === 'members/end') return
      for (const { key } of events) lost.add(key)
    }
  })()
  const value = 'v'.repeat(100)
  const load = Array.from({ length: OVERLOAD_CALLS }, (_, i) => () => db.put(`load/${i}`, value))
  const { perSecond } = await repeat(load, flags.overload)
  const present = (await db.keys({ prefix: 'members/' }).all()).length
  await db.put('members/end', '')
  await watching
  return { overloadPutsPerSec: perSecond, lostKeys: Math.max(lost.size, flags.sessions - present) }
}

function report(version, figures) {
  const { addsPerSec, etcdSwapsPerSec, handOversPerSec, etcdHandOversPerSec, lostKeys } = figures
  console.log(`\nThree nodes against etcd ${version}\n`)
  for (const [name, value] of Object.entries(figures)) console.log(`${name.padEnd(22)}${String(value).padStart(8)}`)
  const measured = (value) => (flags.quick ? undefined : value)
  const claims = [
    atLeast('one counter is fast', measured(addsPerSec), 10_000, 'adds per second'),
    atLeast('add beats compare-and-swap', measured(addsPerSec / etcdSwapsPerSec), 10, 'times etcd'),
    atLeast('a lock passes on as fast', measured(handOversPerSec / etcdHandOversPerSec), 1, 'times etcd'),
    atMost('sessions outlast an overload', measured(lostKeys), 0, `of ${flags.sessions} lost their key`),
  ]
  console.log()
  printClaims(claims)
  const { positionals: _, data: __, quick, ...options } = flags
  if (!quick)
    recordRun({
      ...describeRun(),
      benchmark: 'coordination',
      etcd: version,
      ...options,
      ...figures,
      claims: verdictsOf(claims),
    })
  return exitCodeOf(claims)
}
