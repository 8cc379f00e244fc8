import type { Cordillera, CordilleraError } from 'cordillera'
import { sum } from '../support/summary.ts'
import { type Meter, type MeteredEvent, TENANTS } from './metering.ts'
import { keyAt, newRecord, type Pair, type Store, type UserRecord } from './workloads.ts'

type EventValue = Pick<MeteredEvent, 'units'>
/** Each key holds the kind of JSON value that belongs to its table. */
export type Value = UserRecord | EventValue | number
type Database = Cordillera<string, Value>

/** The tables that hold the events and the totals. */
interface Layout {
  events: string
  totals: string
}
const TOGETHER: Layout = { events: 'tenant', totals: 'tenant' }
const APART: Layout = { events: 'event', totals: 'total' }

export const RECORD_TABLES = ['account', 'user']
export const METERING_TABLES = [APART.events, TOGETHER.events, APART.totals]

/** Stores an event under `key` and counts it. Resolves to false for a repeat. */
type Write = (db: Database, key: string, totalKey: string, units: number) => Promise<boolean>

/** `separateTables` must make sure that the two tables of {@link APART} share no range. */
export function storeOf(db: Database, separateTables: (hour: number) => unknown = () => {}): Store {
  const load = (entries: [string, Value][]) => db.batch(entries.map(([key, value]) => ({ type: 'put', key, value })))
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
    move: ([from, to], amount) =>
      db.batch([
        { type: 'add', key: from, by: -amount, min: 0 },
        { type: 'add', key: to, by: amount },
      ]),
    order: (account, key) =>
      db.batch([
        { type: 'add', key: account, by: -1, min: 0 },
        { type: 'put', key, value: { units: 1 }, ifVersion: 0 },
      ]),
    balances: () => db.iterator<string, number>({ prefix: 'account' }).all(),
    meters: {
      metering: meterOf(db, TOGETHER, putAndAdd),
      'metering-puts': { ...meterOf(db, TOGETHER, putTwice), keepsTotals: false },
      'metering-across': { ...meterOf(db, APART, putAndAdd), beforeHour: separateTables },
      'metering-transaction': { ...meterOf(db, APART, readAndPut), beforeHour: separateTables },
    },
  }
}

function meterOf(db: Database, layout: Layout, write: Write): Meter {
  const prefixOf = (table: string, tenant: number, hour: number) => `${keyAt(table, tenant / TENANTS)}/${hour}/`
  const eventsOf = (tenant: number, hour: number) => `${prefixOf(layout.events, tenant, hour)}event/`
  const totalOf = (tenant: number, hour: number) => `${prefixOf(layout.totals, tenant, hour)}total`
  return {
    keepsTotals: true,
    record: ({ tenant, hour, id, units }) => write(db, eventsOf(tenant, hour) + id, totalOf(tenant, hour), units),
    async read(tenant, hour) {
      const events = await db.values<string, EventValue>({ prefix: eventsOf(tenant, hour) }).all()
      const total = ((await db.get(totalOf(tenant, hour))) ?? 0) as number
      return { total, sumOfEvents: sum(events.map(({ units }) => units)) }
    },
  }
}

const putAndAdd: Write = (db, key, totalKey, units) =>
  wasNew(
    db.batch([
      { type: 'put', key, value: { units }, ifVersion: 0 },
      { type: 'add', key: totalKey, by: units },
    ]),
  )

const putTwice: Write = (db, key, totalKey, units) =>
  wasNew(
    db.batch([
      { type: 'put', key, value: { units }, ifVersion: 0 },
      { type: 'put', key: totalKey, value: units },
    ]),
  )

const readAndPut: Write = (db, key, totalKey, units) =>
  db.transaction(async (tx) => {
    if ((await tx.get(key)) !== undefined) return false
    await tx.put(key, { units })
    await tx.put(totalKey, (((await tx.get(totalKey)) ?? 0) as number) + units)
    return true
  })

async function wasNew(write: Promise<void>) {
  try {
    await write
    return true
  } catch (error) {
    if ((error as CordilleraError).code === 'VERSION_MISMATCH') return false
    throw error
  }
}
