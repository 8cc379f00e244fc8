import type { Cordillera, IteratorOptions, Transaction } from 'cordillera'

/**
 * Ordinary patterns of serializable transactions, with the bounds that each must keep.
 * `pattern-load.ts` runs them. All times are simulated, so they do not depend on the machine.
 */

/**
 * - `burst`: all calls start at once.
 * - `steady`: new calls keep arriving while older ones wait.
 * - `uneven`: the same with random work and pauses, because callers that run in step hide faults.
 */
export type Mode = 'burst' | 'steady' | 'uneven'

type Database = Cordillera<string, string>
type Tx = Transaction<string, string>
type Bounds = Pick<IteratorOptions<string, string>, 'prefix' | 'gt' | 'gte' | 'lt' | 'lte'>
type Scannable = { keys(bounds: Bounds): { all(): Promise<unknown[]> } }

/** Waits for `ms`, or else for the usual time of work in the current mode. */
export type Work = (ms?: number) => Promise<void>
/** Makes the function of the call with this number. Random choices hold for all of its attempts. */
export type Act = (call: number, work: Work) => (tx: Tx) => Promise<void>
/** One bound for all modes, or one for a burst and one for the others. */
export type Bound = number | { readonly burst: number; readonly load: number }

export interface Pattern {
  readonly prepare?: (db: Database) => Promise<void>
  readonly act: Act
  /** The invariant, which is checked after all calls have ended. */
  readonly holds: (db: Database, commits: number) => Promise<boolean>
  /** Defaults to all three. */
  readonly modes?: readonly Mode[]
  readonly clients?: number
  readonly ranges?: number
  readonly burstCalls?: number
  /** Starts calls at this rate under load. Without it, a fixed number of callers run in loops. */
  readonly arrivals?: { readonly calls: number; readonly gapMs: number }
  /** How long those loops run. */
  readonly loopMs?: number
  /** Slow transactions on the same span, and one plain put a second. No bound applies to them. */
  readonly background?: { readonly jobs: number; readonly jobMs: number; readonly puts: number }
  /** Aborts each call after this time. Only then may a call fail. */
  readonly timeoutMs?: number
  /** These three replace the default bounds of `pattern-load.ts`. */
  readonly runsMax?: number
  readonly slowestMs?: Bound
  readonly commitsMin?: Bound
}

export const BURST_CALLS = 100
export const WORK_MS = 20

/** Rows live under this prefix, and `END` is the first key after them. */
const [ALL, END] = ['p/', 'p0']

export const randomBelow = (limit: number): number => Math.floor(Math.random() * limit)
const pad = (n: number): string => String(n).padStart(14, '0')
const row = (n: number): string => ALL + pad(n)
const timedRow = (ms: number, call: number): string => row(ms) + pad(call)

function twoOfTen(): [number, number] {
  const first = randomBelow(10)
  return [first, (first + 1 + randomBelow(9)) % 10]
}

export async function count(source: Scannable, bounds: Bounds = { prefix: ALL }): Promise<number> {
  return (await source.keys(bounds).all()).length
}

async function lastNumber(tx: Tx, prefix: string): Promise<number> {
  const [last] = await tx.values({ prefix, reverse: true, limit: 1 }).all()
  return Number(last ?? 0)
}

async function numbers(db: Database): Promise<number[]> {
  return (await db.values({ prefix: ALL }).all()).map(Number)
}

function fill(rows: number, value = ''): (db: Database) => Promise<void> {
  return (db) => db.batch(Array.from({ length: rows }, (_, i) => ({ type: 'put', key: row(i), value })))
}

/** True if the rows hold the numbers from 1 to `commits`, each of them once. */
async function isSerial(db: Database, commits: number): Promise<boolean> {
  const sorted = (await numbers(db)).sort((a, b) => a - b)
  return sorted.length === commits && sorted.every((n, i) => n === i + 1)
}

/** Checks only that no two transactions saw the same count, as the background adds rows too. */
async function areCountsDistinct(db: Database, commits: number): Promise<boolean> {
  const counts = (await numbers(db)).filter((n) => n > 0)
  return counts.length >= commits && new Set(counts).size === counts.length
}

function addsRows(perCommit: number): Pattern['holds'] {
  return async (db, commits) => (await count(db)) === perCommit * commits
}

function hotKey(workMs?: number): Pattern {
  return {
    act: (_, work) => async (tx) => {
      const n = Number((await tx.get('n')) ?? 0)
      await work(workMs)
      await tx.put('n', String(n + 1))
    },
    holds: async (db, commits) => Number(await db.get('n')) === commits,
  }
}

export function countAndAdd(workMsOf?: (call: number) => number): Pattern {
  return {
    act: (call, work) => async (tx) => {
      const n = await count(tx)
      await work(workMsOf?.(call))
      await tx.put(row(call), String(n + 1))
    },
    holds: isSerial,
  }
}

/** Reads the last entry and adds the next, as invoice numbers and ledgers do. */
function nextNumber(keyOf: (n: number, call: number) => string): Pattern {
  return {
    act: (call, work) => async (tx) => {
      const n = (await lastNumber(tx, ALL)) + 1
      await work()
      await tx.put(keyOf(n, call), String(n))
    },
    holds: isSerial,
  }
}

/** Scans one span, and adds a key that no other call writes. */
function scanAndAdd(spanOf: (call: number) => string, keyOf: (call: number) => string): Pattern {
  return {
    act: (call, work) => async (tx) => {
      await count(tx, { prefix: spanOf(call) })
      await work()
      await tx.put(keyOf(call), '')
    },
    holds: addsRows(1),
  }
}

/** Looks for an entry that is newer than its own, and then adds its own. */
function append(keyOf: (call: number) => string, workMsOf: () => number): Pattern {
  return {
    act: (call, work) => async (tx) => {
      await tx.keys({ gte: keyOf(call), lt: END, limit: 1 }).all()
      await work(workMsOf())
      await tx.put(keyOf(call), '')
    },
    holds: async (db, commits) =>
      (await count(db)) === new Set(Array.from({ length: commits }, (_, call) => keyOf(call))).size,
  }
}

const evenMs = (): number => 100
const overtakingMs = (): number => 50 + randomBelow(100)

/** Every call competes with others, and the default bounds apply. */
const CONTENDED = {
  // This is the control, because it scans nothing.
  'a hot key': hotKey(),
  'transfers among ten accounts': {
    prepare: fill(10, '100'),
    act(_, work) {
      const [from, to] = twoOfTen()
      return async (tx) => {
        const [fromBalance, toBalance] = await tx.getMany([row(from), row(to)])
        await work()
        await tx.put(row(from), String(Number(fromBalance) - 1))
        await tx.put(row(to), String(Number(toBalance) + 1))
      }
    },
    holds: async (db) => (await numbers(db)).reduce((sum, n) => sum + n, 0) === 1_000,
  },
  'count, then add': countAndAdd(),
  'count, then add, from four clients': { ...countAndAdd(), clients: 4 },
  'the last ten seats': {
    act: (call, work) => async (tx) => {
      const prefix = `${row(Math.floor(call / BURST_CALLS))}/`
      const taken = await count(tx, { prefix })
      await work()
      if (taken < 10) await tx.put(prefix + call, '')
    },
    holds: async (db) => (await count(db, { prefix: `${row(0)}/` })) === 10,
    loopMs: 5_000,
  },
  'the next number': nextNumber(row),
  'the next number, from four clients': { ...nextNumber(row), clients: 4 },
  'a ledger ordered by time': nextNumber((_, call) => timedRow(Date.now(), call)),
  'transfers between ledgers': {
    act(_, work) {
      const ledgers = twoOfTen().map((n) => `${ALL}${n}/`)
      return async (tx) => {
        const lasts = await Promise.all(ledgers.map((prefix) => lastNumber(tx, prefix)))
        await work()
        for (const [side, last] of lasts.entries()) await tx.put(ledgers[side] + pad(last + 1), String(last + 1))
      }
    },
    holds: addsRows(2),
  },
  'counts in two of ten spans': {
    act(call, work) {
      const prefixes = [`${ALL}room${randomBelow(5)}/`, `${ALL}user${randomBelow(5)}/`]
      return async (tx) => {
        await Promise.all(prefixes.map((prefix) => count(tx, { prefix })))
        await work()
        for (const prefix of prefixes) await tx.put(prefix + call, '')
      }
    },
    holds: addsRows(2),
  },
  'a sliding window': {
    act: (call, work) => async (tx) => {
      await count(tx, { gte: row(Date.now() - 1_000), lt: END })
      await work()
      await tx.put(timedRow(Date.now(), call), '')
    },
    holds: addsRows(1),
  },
  'a window up to now': {
    act: (call, work) => async (tx) => {
      const now = Date.now()
      await count(tx, { gte: row(now - 1_000), lt: row(now + 1) })
      await work()
      await tx.put(timedRow(now, call), '')
    },
    holds: addsRows(1),
  },
  'a job queue': {
    prepare: fill(1_000),
    act: (_, work) => async (tx) => {
      const [job] = await tx.keys({ prefix: ALL, limit: 1 }).all()
      await work()
      await tx.del(job!)
    },
    holds: async (db, commits) => (await count(db)) === 1_000 - commits,
  },
  'bookings without overlap': {
    act(_, work) {
      const at = 100 + randomBelow(600)
      return async (tx) => {
        const [taken] = await tx.keys({ gt: row(at - 60), lt: row(at + 60) }).all()
        await work()
        await (taken === undefined ? tx.put(row(at), String(at)) : tx.del(taken))
      }
    },
    holds: async (db) => (await numbers(db)).every((at, i, all) => i === 0 || at - all[i - 1]! >= 60),
  },
  'doctors on call': {
    prepare: fill(20),
    act: (call, work) => async (tx) => {
      const doctor = row(call % 20)
      const onCall = await tx.keys({ prefix: ALL }).all()
      await work()
      await (onCall.length > 1 && onCall.includes(doctor) ? tx.del(doctor) : tx.put(doctor, ''))
    },
    holds: async (db) => (await count(db)) >= 1,
  },
  'scan one span, write another': scanAndAdd(
    (call) => `${ALL}${call % 2}/`,
    (call) => `${ALL}${1 - (call % 2)}/${call}`,
  ),
  'one wide scan among narrow ones': scanAndAdd(
    (call) => (call % 25 === 0 ? ALL : `${ALL}${call % 4}/`),
    (call) => `${ALL}${call % 4}/${call}`,
  ),
} satisfies Record<string, Pattern>

const NO_WAITING = { arrivals: { calls: 200, gapMs: 5 }, runsMax: 1, slowestMs: 500 }

/** Nothing conflicts, so nothing may wait or run twice. */
const INDEPENDENT = {
  'a prefix for each call': {
    ...scanAndAdd(
      (call) => `${ALL}${call}/`,
      (call) => `${ALL}${call}/row`,
    ),
    ...NO_WAITING,
  },
  'children of one parent': {
    prepare: (db) => db.put('parent', ''),
    act: (call, work) => async (tx) => {
      await tx.get('parent')
      await work()
      await tx.put(row(call), '')
    },
    holds: addsRows(1),
    ...NO_WAITING,
  },
} satisfies Record<string, Pattern>

/** One after the other, these would take 10 s as a burst, and 30 s under load. */
const NO_CONVOY = { arrivals: { calls: 300, gapMs: 20 }, slowestMs: 2_000 }

function longStream(calls: number, gapMs: number) {
  return { modes: ['steady'], arrivals: { calls, gapMs }, slowestMs: 5_000 } as const
}

/** The scans all overlap, but few calls conflict. They must not form one long queue. */
const APPENDS = {
  'rising appends': { ...append(row, evenMs), ...NO_CONVOY },
  'falling appends': {
    act: (call, work) => async (tx) => {
      await tx.keys({ gt: ALL, lte: row(1e6 - call), reverse: true, limit: 1 }).all()
      await work(evenMs())
      await tx.put(row(1e6 - call), '')
    },
    holds: addsRows(1),
    ...NO_CONVOY,
  },
  // In a burst, these do conflict, so they may take turns.
  'appends that overtake': { ...append(row, overtakingMs), ...NO_CONVOY, slowestMs: { burst: 13_000, load: 2_000 } },
  'appends that overtake, 200 a second': { ...append(row, overtakingMs), ...longStream(4_000, 5) },
  'appends that overtake and repeat keys': {
    ...append((call) => row(call % 50 === 1 ? call - 1 : call), overtakingMs),
    ...longStream(1_500, 10),
  },
  'a tenth of the appends ahead': {
    ...append((call) => `${row(call % 10 === 0 ? call + 25 : call)}/${call}`, evenMs),
    ...longStream(750, 20),
  },
  'one append far ahead': { ...append((call) => row(call === 20 ? 1e6 : call), evenMs), ...longStream(400, 10) },
} satisfies Record<string, Pattern>

const THREE_SLOW_CLIENTS = { clients: 3, burstCalls: 12, arrivals: { calls: 20, gapMs: 900 }, slowestMs: 26_000 }
const QUICK_CALLS = {
  ...countAndAdd(() => 0),
  holds: areCountsDistinct,
  burstCalls: 30,
  arrivals: { calls: 70, gapMs: 200 },
}

/** Slow functions must neither starve nor hold up the quick ones for long. */
const SLOW = {
  'a hot key with 1 s of work, from three clients': { ...hotKey(1_000), ...THREE_SLOW_CLIENTS },
  'a count with 1 s of work, from three clients': { ...countAndAdd(() => 1_000), ...THREE_SLOW_CLIENTS },
  '1 s beside quick calls': {
    ...countAndAdd((call) => (call % 10 === 0 ? 1_000 : 0)),
    burstCalls: 20,
    arrivals: { calls: 100, gapMs: 300 },
    slowestMs: 5_000,
  },
  '0.4 s beside quick calls': {
    ...countAndAdd((call) => (call % 10 === 0 ? 400 : 0)),
    burstCalls: 50,
    arrivals: { calls: 150, gapMs: 100 },
    slowestMs: 5_000,
  },
  '1 s on a busy span': { ...countAndAdd((call) => (call % 200 === 50 ? 1_000 : WORK_MS)), slowestMs: 8_000 },
  'a report of 1 s beside writers': {
    act: (call, work) => async (tx) => {
      const isReport = call % 50 === 0
      await count(tx, { prefix: isReport ? ALL : `${ALL}${call}/` })
      await work(isReport ? 1_000 : 0)
      // A report writes to both ranges, and outside of its span.
      for (const key of isReport ? [`1/${call}`, `report/${call}`] : [`${ALL}${call}/row`]) await tx.put(key, '')
    },
    holds: async (db, commits) => (await count(db)) + (await count(db, { prefix: 'report/' })) === commits,
    ranges: 2,
    arrivals: { calls: 400, gapMs: 40 },
    slowestMs: 8_000,
  },
  'quick calls beside eight jobs of 1 s': {
    ...QUICK_CALLS,
    modes: ['steady'],
    background: { jobs: 8, jobMs: 1_000, puts: 0 },
    slowestMs: 12_000,
  },
  'a job of 1.5 s that loses to plain puts': {
    ...QUICK_CALLS,
    background: { jobs: 1, jobMs: 1_500, puts: 14 },
    slowestMs: 2_500,
  },
  'a job of 3.5 s that loses to plain puts': {
    ...QUICK_CALLS,
    background: { jobs: 1, jobMs: 3_500, puts: 14 },
    // This job is too slow for a reservation, so it holds up nothing.
    slowestMs: { burst: 2_500, load: 500 },
  },
  'jobs of 3 s that take turns': {
    ...countAndAdd(() => 3_000),
    burstCalls: 10,
    arrivals: { calls: 10, gapMs: 700 },
    slowestMs: 40_000,
  },
} satisfies Record<string, Pattern>

export const PATTERNS = {
  ...CONTENDED,
  ...INDEPENDENT,
  ...APPENDS,
  ...SLOW,
  // The span can commit about 25 calls a second, and must go on doing so while the others time out.
  'an overload with time limits': {
    ...countAndAdd(),
    // A call that is aborted during its commit may still take effect.
    holds: async (db, commits) => isSerial(db, Math.max(commits, await count(db))),
    arrivals: { calls: 800, gapMs: 10 },
    timeoutMs: 1_000,
    commitsMin: { burst: 12, load: 110 },
  },
} satisfies Record<string, Pattern>
