import { randomBytes, randomUUID } from 'node:crypto'
import type { GrantedLock, MergeBody, RangeInfo, RangesPage, ReplicasBody, SplitBody } from '@cordillera/api'
import type { Random } from '@cordillera/base'
import { oneOf, sample } from '@cordillera/simulator'
import type { Cordillera, Lock, TimeToLive, Transaction, WhileLocked } from 'cordillera'
import type { DatabaseSnapshot } from '#database/store/database-snapshot.js'
import type { NodeProcess } from '../local-cluster.ts'
import {
  type AskOptions,
  type Code,
  type CodedError,
  codedError,
  type OnViolation,
  type OperatorAnswer,
  type SoakCluster,
  until,
} from './cluster.ts'
import { type HistoryChecker, keyOf, numbersOf, TTL_MS, type Write } from './history-checker.ts'
import { SKIPPED } from './outcome-counter.ts'

/** The parts of a run that its workloads and observers share. */
export interface World {
  cluster: SoakCluster
  history: HistoryChecker
  dbs: Cordillera[]
  directory: string
  random: Random
  onViolation: OnViolation
}

const keysOf = (kind: string, length: number) => Array.from({ length }, (_, i) => keyOf(kind, i))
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
export const OUTAGE: readonly Code[] = ['UNAVAILABLE', 'OVERLOADED', 'OUTCOME_UNKNOWN', 'SNAPSHOT_EXPIRED']

/** Calls `write` with the option `onVersion`, and resolves to that version. */
export async function versionOf(write: (onVersion: (version: number) => void) => Promise<unknown>) {
  let found: number | undefined
  await write((version) => (found = version))
  return found!
}

/** The public type of a snapshot hides its version, which the checks need. */
export const snapshotOf = (db: Cordillera) => db.snapshot() as DatabaseSnapshot

export function paddingOf(random: Random, bytes: number) {
  const from = random.below(PADDING.length - bytes)
  return PADDING.slice(from, from + bytes)
}

/**
 * Each of the `clients` of a workload starts `step` about once in `everyMs`. A step that resolves
 * is a success. It may fail with a code in `OUTAGE` or `refusals`. A workload must succeed after
 * each fault, or anywhere in each window if it `isRare`. One that `isSteady` keeps its pace between
 * faults.
 */
export interface Workload {
  clients?: number
  everyMs: number
  refusals?: readonly Code[]
  isRare?: boolean
  isSteady?: boolean
  step(client: number): Promise<unknown>
}

export function dataWorkloads({
  cluster,
  history,
  dbs,
  random,
  onViolation,
}: Omit<World, 'directory'>): Record<string, Workload> {
  const any = <T>(items: readonly T[]) => oneOf(random, items)
  const sessions = dbs.map((db) => db.session())
  let abandoningId = randomUUID()

  function put(db: Cordillera, key: string, payload: string, options?: TimeToLive & WhileLocked) {
    const write = history.begin(key, payload)
    const sending = versionOf((onVersion) => db.put(key, write.value, { ...options, onVersion }))
    return history.settle([write], sending)
  }

  /** Moves money from the first key to the second, and only reads the others. */
  function transact(keys: string[], amounts: number[]) {
    const isolation = any(['snapshot', 'serializable'] as const)
    const writes: Write[] = []
    const attempt = async (tx: Transaction<string, string>) => {
      history.refuse(writes.splice(0))
      const entries = await Promise.all(keys.map((key) => tx.getEntry(key)))
      const seen = new Map(keys.map((key, i) => [key, entries[i]?.value]))
      // A snapshot has the same entries as the moment of the newest one among them.
      const at = Math.max(...entries.map((entry) => entry?.version ?? 0))
      writes.push(...amounts.map((amount, i) => history.begin(keys[i]!, numbersOf(entries[i]?.value)[0]! + amount)))
      history.attempts.push({ name: `a transaction on ${keys}`, isolation, at, seen, writes: [...writes] })
      for (const { key, value } of writes) await tx.put(key, value)
    }
    const sending = versionOf((onVersion) => any(dbs).transaction(attempt, { isolation, onVersion }))
    return history.settle(writes, sending)
  }

  async function addOne(add: (key: string) => Promise<number>) {
    const key = any(COUNTERS)
    if (!history.counters.has(key)) history.counters.set(key, { acknowledged: 0, unknown: 0, highest: 0 })
    const counter = history.counters.get(key)!
    const floor = counter.highest
    const sum = await add(key).catch((error: CodedError) => {
      if (error.code === 'OUTCOME_UNKNOWN') counter.unknown++
      throw error
    })
    if (!(sum > floor)) onViolation(`An addition to ${key} returned ${sum}, after another had returned ${floor}.`)
    counter.acknowledged++
    counter.highest = Math.max(counter.highest, sum)
  }

  async function useRegister(get: (key: string) => Promise<string | undefined>, set: (key: string) => Promise<void>) {
    const [key, invokedAt] = [any(REGISTERS), performance.now()]
    if (random.below(2) === 0) return set(key)
    const value = (await get(key)) ?? null
    history.reads.push({ key, kind: 'get', value, invokedAt, returnedAt: performance.now() })
  }

  /** Without a working lock, two of these would write the same number. */
  async function incrementUnder(db: Cordillera, key: string, fence: Lock | number, token: number) {
    const [number] = numbersOf(await db.get(key, { while: fence }))
    await put(db, key, `${number! + 1} ${token}`, { while: fence })
  }

  const overHttp = (path: string, options?: AskOptions) =>
    cluster.ask(any(cluster.nodes), path, { ...SHORT_TIMEOUT, ...options })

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
              (error: CodedError) => (error.code === 'KEY_NOT_FOUND' ? undefined : Promise.reject(error)),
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
        const send = (key: string) =>
          until('the outcome of an addition', () => overHttp(`/v1/kv/${key}?add=1`, options))
        return addOne(async (key) => Number((await send(key)).text))
      },
    },
    'writes under a lock': {
      clients: dbs.length,
      everyMs: 3_000,
      refusals: ['LOCK_LOST'],
      step: (i) => sessions[i]!.withLock('contended', (lock) => incrementUnder(dbs[i]!, CONTENDED, lock, lock.token)),
    },
    'late writes fenced off': {
      isRare: true,
      everyMs: 60_000,
      refusals: ['LOCK_HELD', 'LOCK_LOST'],
      async step() {
        // This holder never renews. It keeps its id only while it waits in the queue.
        const path = `/v1/locks?name=abandoned&id=${abandoningId}&ttlMs=10000&waitMs=2000`
        const old = JSON.parse((await overHttp(path, { method: 'POST' })).text) as GrantedLock
        abandoningId = randomUUID()
        await incrementUnder(dbs[0]!, ABANDONED, old.until, old.token)
        await sessions[1]!.withLock('abandoned', (lock) => incrementUnder(dbs[1]!, ABANDONED, lock, lock.token))
        await put(dbs[0]!, ABANDONED, `0 ${old.token}`, { while: old.until }).then(
          () => onViolation(`A write with ${JSON.stringify(old)} took effect after the lock had passed on.`),
          (error: CodedError) => error.code === 'LOCK_LOST' || Promise.reject(error),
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

interface RangeCommand {
  /** Undefined if no range fits. */
  range: RangeInfo | undefined
  action: string
  query?: string
  body: SplitBody | MergeBody | ReplicasBody
}

/** Changes of placement run during every fault. */
export function placementWorkloads({ cluster, random }: Pick<World, 'cluster' | 'random'>): Record<string, Workload> {
  const any = <T>(items: readonly T[]) => oneOf(random, items)
  const change = (
    choose: (ranges: readonly RangeInfo[], gateway: NodeProcess) => RangeCommand | Promise<RangeCommand>,
    keyspaces = ['default'],
  ): Workload => ({
    isRare: true,
    everyMs: 20_000,
    // The list of ranges may be outdated when the command arrives.
    refusals: ['CONFLICT', 'NOT_FOUND', 'BAD_REQUEST'],
    async step() {
      const gateway = any(cluster.nodes)
      const { ranges } = await cluster.admin<RangesPage>(gateway, `ranges?keyspace=${any(keyspaces)}`)
      const { range, action, query = '', body } = await choose(ranges, gateway)
      if (range === undefined) throw codedError(SKIPPED, 'no range fits')
      let { operator } = await cluster.admin<OperatorAnswer>(
        gateway,
        `ranges/${range.rangeId}/${action}?${WAIT}${query}`,
        body,
      )
      // A merge first moves replicas together, so it can outlast one wait.
      while (operator.state === 'running')
        operator = (await cluster.admin<OperatorAnswer>(gateway, `operators/${operator.operatorId}?${WAIT}`)).operator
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
        return { range: add ? range : undefined, action: 'replicas', body: { add, remove: any(holders) } }
      },
      ['default', 'cordillera.etcd'],
    ),
  }
}
