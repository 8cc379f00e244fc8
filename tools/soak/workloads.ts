import { randomBytes, randomUUID } from 'node:crypto'
import { oneOf, sample } from '#simulator/random-choice.js'
import { codedError, until } from './cluster.js'
import { keyOf, numbersOf, TTL_MS, textOf } from './history-checker.js'
import { SKIPPED } from './outcome-counter.js'

const keysOf = (kind, length) => Array.from({ length }, (_, i) => keyOf(kind, i))
const ACCOUNTS = keysOf('account', 12)
const REGISTERS = keysOf('register', 3)
const COUNTERS = keysOf('counter', 3)
const EXPIRING = keysOf('ttl', 16)
const BLOBS = keysOf('blob', 18)
const [CONTENDED, ABANDONED] = [keyOf('fenced', 1), keyOf('fenced', 4)]
/** Random, so that nothing compresses it away. */
const PADDING = randomBytes(2 ** 20).toString('base64')
const BLOB_BYTES = 256 * 1024
const RANGES = { min: 4, max: 8 }
/** An HTTP client gives up early, which leaves writes with an unknown outcome. */
const SHORT_TIMEOUT = { timeoutMs: 3_000 }
export const WAIT = 'wait=true&timeoutMs=12000'

/** A call may fail with these during a fault. Any other error is a violation. */
export const OUTAGE = ['UNAVAILABLE', 'OVERLOADED', 'OUTCOME_UNKNOWN', 'SNAPSHOT_EXPIRED']

/** Calls `write` with the option `onVersion`, and resolves to that version. */
export async function versionOf(write) {
  let found
  await write((version) => (found = version))
  return found
}

export function paddingOf(random, bytes) {
  const from = random.below(PADDING.length - bytes)
  return PADDING.slice(from, from + bytes)
}

/**
 * Each of the `clients` of a workload starts `step` about once in `everyMs`. A step that resolves
 * is a success. It may fail with a code in `OUTAGE` or `refusals`. A workload must succeed after
 * each fault, or anywhere in each window if it `isRare`. One that `isSteady` keeps its pace between
 * faults.
 */
export function dataWorkloads({ cluster, history, dbs, random, onViolation }) {
  const any = (items) => oneOf(random, items)
  const sessions = dbs.map((db) => db.session())
  let abandoningId = randomUUID()

  function put(db, key, payload, options) {
    const write = history.begin(key, payload)
    const sending = versionOf((onVersion) => db.put(key, write.value, { ...options, onVersion }))
    return history.settle([write], sending)
  }

  /** Moves money from the first key to the second, and only reads the others. */
  function transact(keys, amounts) {
    const isolation = any(['snapshot', 'serializable'])
    const writes = []
    const attempt = async (tx) => {
      history.refuse(writes.splice(0))
      const entries = await Promise.all(keys.map((key) => tx.getEntry(key)))
      const seen = new Map(keys.map((key, i) => [key, entries[i]?.value]))
      // A snapshot has the same entries as the moment of the newest one among them.
      const at = Math.max(...entries.map((entry) => entry?.version ?? 0))
      writes.push(...amounts.map((amount, i) => history.begin(keys[i], numbersOf(entries[i]?.value)[0] + amount)))
      history.attempts.push({ name: `a transaction on ${keys}`, isolation, at, seen, writes: [...writes] })
      for (const { key, value } of writes) await tx.put(key, value)
    }
    const sending = versionOf((onVersion) => any(dbs).transaction(attempt, { isolation, onVersion }))
    return history.settle(writes, sending)
  }

  async function addOne(add) {
    const key = any(COUNTERS)
    if (!history.counters.has(key)) history.counters.set(key, { acknowledged: 0, unknown: 0, highest: 0 })
    const counter = history.counters.get(key)
    const floor = counter.highest
    const sum = await add(key).catch((error) => {
      if (error.code === 'OUTCOME_UNKNOWN') counter.unknown++
      throw error
    })
    if (!(sum > floor)) onViolation(`An addition to ${key} returned ${sum}, after another had returned ${floor}.`)
    counter.acknowledged++
    counter.highest = Math.max(counter.highest, sum)
  }

  async function useRegister(get, set) {
    const [key, invokedAt] = [any(REGISTERS), performance.now()]
    if (random.below(2) === 0) return set(key)
    const value = (await get(key)) ?? null
    history.reads.push({ key, kind: 'get', value, invokedAt, returnedAt: performance.now() })
  }

  /** Without a working lock, two of these would write the same number. */
  async function incrementUnder(db, key, fence, token) {
    const [number] = numbersOf(textOf(await db.get(key, { while: fence })))
    await put(db, key, `${number + 1} ${token}`, { while: fence })
  }

  const overHttp = (path, options) => cluster.ask(any(cluster.nodes), path, { ...SHORT_TIMEOUT, ...options })

  return {
    transfers: {
      clients: 2,
      everyMs: 2_000,
      refusals: ['TRANSACTION_CONFLICT'],
      step: () => transact(sample(random, ACCOUNTS, 3), [-7, 7]),
    },
    'audits of all accounts': { everyMs: 4_000, step: () => transact(ACCOUNTS, []) },
    'registers, connect()': {
      clients: 2,
      everyMs: 700,
      step: () =>
        useRegister(
          (key) => any(dbs).get(key),
          (key) => put(any(dbs), key, ''),
        ),
    },
    'registers, HTTP': {
      clients: 3,
      everyMs: 1_000,
      step: () =>
        useRegister(
          (key) =>
            overHttp(`/v1/kv/${key}`).then(
              ({ text }) => text,
              (error) => (error.code === 'KEY_NOT_FOUND' ? undefined : Promise.reject(error)),
            ),
          (key) => {
            const write = history.begin(key, '')
            const sending = overHttp(`/v1/kv/${key}`, { method: 'PUT', body: write.value })
            return history.settle(
              [write],
              sending.then(({ version }) => version),
            )
          },
        ),
    },
    'counters, connect()': { everyMs: 1_200, step: () => addOne((key) => any(dbs).add(key, 1)) },
    'counters, HTTP with retries': {
      everyMs: 1_200,
      step() {
        const options = { method: 'POST', headers: { 'idempotency-key': randomUUID() } }
        const send = (key) => until('the outcome of an addition', () => overHttp(`/v1/kv/${key}?add=1`, options))
        return addOne(async (key) => Number((await send(key)).text))
      },
    },
    'writes under a lock': {
      clients: dbs.length,
      everyMs: 3_000,
      refusals: ['LOCK_LOST'],
      step: (i) => sessions[i].withLock('contended', (lock) => incrementUnder(dbs[i], CONTENDED, lock, lock.token)),
    },
    'late writes fenced off': {
      isRare: true,
      everyMs: 60_000,
      refusals: ['LOCK_HELD', 'LOCK_LOST'],
      async step() {
        // This holder never renews. It keeps its id only while it waits in the queue.
        const path = `/v1/locks?name=abandoned&id=${abandoningId}&ttlMs=10000&waitMs=2000`
        const old = JSON.parse((await overHttp(path, { method: 'POST' })).text)
        abandoningId = randomUUID()
        await incrementUnder(dbs[0], ABANDONED, old.until, old.token)
        await sessions[1].withLock('abandoned', (lock) => incrementUnder(dbs[1], ABANDONED, lock, lock.token))
        await put(dbs[0], ABANDONED, `0 ${old.token}`, { while: old.until }).then(
          () => onViolation(`A write with ${JSON.stringify(old)} took effect after the lock had passed on.`),
          (error) => error.code === 'LOCK_LOST' || Promise.reject(error),
        )
      },
    },
    'puts with a TTL': { everyMs: 1_200, step: () => put(any(dbs), any(EXPIRING), '', { ttl: TTL_MS }) },
    // These fill the Raft log and the caches early in the hour, while the data keeps its size.
    'large puts and deletes': {
      isSteady: true,
      clients: 3,
      everyMs: 1_600,
      async step() {
        const [db, key] = [any(dbs), any(BLOBS)]
        if (random.below(10) > 0) return put(db, key, paddingOf(random, BLOB_BYTES))
        history.deletes.push({ key, version: await versionOf((onVersion) => db.del(key, { onVersion })) })
      },
    },
  }
}

/** Changes of placement run during every fault. */
export function placementWorkloads({ cluster, random }) {
  const any = (items) => oneOf(random, items)
  const change = (choose, keyspaces = ['default']) => ({
    isRare: true,
    everyMs: 20_000,
    // The list of ranges may be outdated when the command arrives.
    refusals: ['CONFLICT', 'NOT_FOUND', 'BAD_REQUEST'],
    async step() {
      const gateway = any(cluster.nodes)
      const { ranges } = await cluster.admin(gateway, `ranges?keyspace=${any(keyspaces)}`)
      const { range, action, query = '', body } = await choose(ranges, gateway)
      if (range === undefined) throw codedError(SKIPPED, 'no range fits')
      let { operator } = await cluster.admin(gateway, `ranges/${range.rangeId}/${action}?${WAIT}${query}`, body)
      // A merge first moves replicas together, so it can outlast one wait.
      while (operator.state === 'running')
        operator = (await cluster.admin(gateway, `operators/${operator.operatorId}?${WAIT}`)).operator
      if (operator.state !== 'done') throw codedError('OUTCOME_UNKNOWN', `${action} is ${operator.state}`)
    },
  })
  return {
    splits: change((ranges) => {
      const key = any([...BLOBS, ...ACCOUNTS, ...REGISTERS, ...COUNTERS, ...EXPIRING])
      // The first range starts in an earlier keyspace.
      const holder = ranges.findLast(({ start }, i) => i === 0 || start < key)
      const range = ranges.length < RANGES.max ? holder : undefined
      return { range, action: 'split', query: '&keyspace=default', body: { key } }
    }),
    merges: change((ranges) => {
      const range = ranges.length > RANGES.min ? any(ranges.slice(0, -1)) : undefined
      return { range, action: 'merge', body: {} }
    }),
    moves: change(
      async (ranges, gateway) => {
        const range = any(ranges)
        const holders = range.replicas.map(({ nodeId }) => nodeId)
        const add = any((await cluster.ids(gateway)).filter((id) => !holders.includes(id)))
        return { range: add && range, action: 'replicas', body: { add, remove: any(holders) } }
      },
      ['default', 'cordillera.etcd'],
    ),
  }
}
