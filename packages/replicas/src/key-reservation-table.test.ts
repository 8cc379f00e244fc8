import { type Key, keyAfter, PROTOCOL_NEWEST, RESERVATION_MS_MAX } from '@cordillera/base'
import {
  decodeWriteBlock,
  OUTCOME_ABORTED,
  OUTCOME_LOCKED,
  OUTCOME_RESERVED,
  type TransactionStep,
  TransactionTable,
  WriteBlockBuilder,
} from '@cordillera/ranges'
import type { WriteRequest } from '@cordillera/rpc'
import { beforeEach, describe, expect, it } from 'vitest'
import { KeyReservationTable } from './key-reservation-table.js'
import type { ReplyTo } from './pending-proposals.js'

const [HELD, LOGGED] = [1, 500]
let nowMs: number
let reservations: KeyReservationTable
let range: { epochVersion: number; transactions: TransactionTable; hasUnproposedWrites: boolean }
let logged: Key[]
/** Makes the log answer as if intents were in the way. */
let isLocked: boolean
beforeEach(() => {
  nowMs = 0
  reservations = new KeyReservationTable({ now: () => nowMs })
  range = { epochVersion: 1, transactions: new TransactionTable(), hasUnproposedWrites: false }
  logged = []
  isLocked = false
})

/** A string stands for a delete of that key. */
function send(nodeId: number, ...commands: (Key | TransactionStep)[]): readonly number[] {
  const builder = new WriteBlockBuilder(1, { nodeId, incarnation: 1 }, 64, PROTOCOL_NEWEST)
  for (const [i, command] of commands.entries()) {
    if (typeof command === 'string') builder.delete(i + 1, command)
    else builder.transact(command.step === 'lock' ? command.transaction.sequence : i + 1, 'step', command)
  }
  const request = { kind: 'write', rangeId: 2, count: commands.length, block: builder.take() } as const
  let outcomes: readonly number[] = []
  const reply: ReplyTo = (answer) => {
    if (answer.kind === 'written') outcomes = answer.outcomes
  }
  const write = (passed: WriteRequest, done: ReplyTo): void => {
    logged.push(...decodeWriteBlock(passed.block).commands.map(({ key }) => key))
    const all = new Array<number>(passed.count).fill(isLocked ? OUTCOME_LOCKED : LOGGED)
    done({ kind: 'written', outcomes: reservations.onLocked(range, passed, all, reservations.nextPosition()) })
  }
  if (reservations.mayConcern(request)) reservations.filter(range, request, reply, write)
  else write(request, reply)
  return outcomes
}

function reserve(nodeId: number, ticket = 1, key = 'k'): number {
  return send(nodeId, { step: 'reserve', ticket, spans: [{ start: key, end: keyAfter(key) }], holdMs: 1e9 })[0]!
}

const release = (nodeId: number, ticket = 1) => send(nodeId, { step: 'release', ticket })

it('turns away only the writes to reserved keys', () => {
  expect(reserve(1)).toBe(HELD)
  expect(send(2, 'a', 'k', 'z')).toEqual([LOGGED, OUTCOME_RESERVED, LOGGED])
  expect(logged).toEqual(['a', 'z'])
})

it("admits only the holder's own commit, which ends the reservation", () => {
  const group = { step: 'group', mutations: [{ kind: 'delete', key: 'k' }] } as const
  reserve(1)
  release(2)
  expect(send(2, { ticket: 1, ...group })).toEqual([OUTCOME_RESERVED])
  expect(send(1, group, { ticket: 1, ...group }, 'k')).toEqual([OUTCOME_RESERVED, LOGGED, LOGGED])
})

it('serves reservations and polling writers in order of arrival', () => {
  reserve(1)
  expect([...send(2, 'k'), ...send(2, 'k')]).toEqual([OUTCOME_RESERVED, OUTCOME_RESERVED])
  expect([reserve(3), reserve(4)]).toEqual([OUTCOME_RESERVED, OUTCOME_RESERVED])
  release(1)
  expect([reserve(3), ...send(5, 'k'), ...send(2, 'k')]).toEqual([OUTCOME_RESERVED, OUTCOME_RESERVED, LOGGED])
  expect([reserve(4), reserve(3)]).toEqual([OUTCOME_RESERVED, HELD])
})

it('keeps the place of each lock step, in whichever block it returns', () => {
  const [first, second] = [11, 12].map((sequence): TransactionStep => {
    const transaction = { nodeId: 2, incarnation: 1, sequence }
    const mutations = [{ kind: 'delete', key: 'k' }] as const
    return { step: 'lock', transaction, begunAfter: 1, primaryKey: 'k', mutations, secondaryKeys: [] }
  })
  reserve(1)
  for (const step of [first, second, first, second]) expect(send(2, step!)).toEqual([OUTCOME_RESERVED])
  expect(reserve(3)).toBe(OUTCOME_RESERVED)
  release(1)
  expect([...send(2, second!, first!), reserve(3)]).toEqual([LOGGED, LOGGED, HELD])
})

it('skips a waiter that has fallen silent', () => {
  reserve(1)
  reserve(2)
  release(1)
  nowMs = 400
  expect(reserve(3)).toBe(OUTCOME_RESERVED)
  nowMs = 500
  expect(reserve(3)).toBe(HELD)
})

it('ends a reservation on time, however often its holder asks again', () => {
  reserve(1)
  nowMs = RESERVATION_MS_MAX - 1
  expect([reserve(1), reserve(2)]).toEqual([HELD, OUTCOME_RESERVED])
  nowMs++
  expect([reserve(1), reserve(2)]).toEqual([OUTCOME_RESERVED, HELD])
})

it('lets a write pass a long queue of reservations after 2.5 seconds', () => {
  for (; nowMs < 10_000; nowMs += 100) {
    for (let nodeId = 1; nodeId < 9; nodeId++) reserve(nodeId)
    if (send(9, 'k')[0] === LOGGED) break
  }
  expect(nowMs).toBe(2_500)
})

it('gives one client two positions in a queue, and a fraction of the memory', () => {
  for (let ticket = 1; ticket < 10; ticket++) reserve(1, ticket)
  reserve(2)
  release(1, 1)
  release(1, 2)
  expect(reserve(2)).toBe(HELD)
  const outcomes = Array.from({ length: 65 }, (_, i) => reserve(3, i, `key ${i}`))
  expect(outcomes.indexOf(OUTCOME_ABORTED)).toBe(64)
  expect(reserve(4, 1, 'other')).toBe(HELD)
})

it('answers a reservation only after earlier writes and intents', () => {
  const transaction = { nodeId: 9, incarnation: 1, sequence: 1 }
  const mutation = { kind: 'delete', key: 'k' } as const
  const intent = { transaction, primaryKey: 'k', mutation, since: 5, version: 0, isClosed: false }
  range.transactions.addIntent(intent)
  expect(reserve(1)).toBe(OUTCOME_LOCKED)
  range.transactions.removeIntent(intent)
  range.hasUnproposedWrites = true
  expect(reserve(1)).toBe(LOGGED)
})

describe('on a counter that additions share', () => {
  const add = (by = 1, min?: number) => ({ step: 'group', mutations: [{ kind: 'add', key: 'k', by, min }] }) as const
  const mutation = { kind: 'add', key: 'k', by: -1, base: 1 } as const
  const transaction = { nodeId: 9, incarnation: 1, sequence: 1 }

  beforeEach(() =>
    range.transactions.addIntent({ transaction, primaryKey: 'k', mutation, since: 1, version: 0, isClosed: false }),
  )

  function block(nodeId: number, command: Key | TransactionStep): void {
    isLocked = true
    for (let poll = 0; poll < 2; poll++) expect(send(nodeId, command)).toEqual([OUTCOME_RESERVED])
    isLocked = false
  }

  it.each(['k', add(-1, 0)])('later additions wait until %j has had the key alone', (command) => {
    block(1, command)
    expect([...send(2, add()), ...send(3, 'other')]).toEqual([OUTCOME_RESERVED, LOGGED])
    expect([...send(1, command), ...send(2, add())]).toEqual([LOGGED, LOGGED])
  })

  it('a blocked addition holds up a later delete, but no other addition', () => {
    block(1, add())
    expect([...send(2, 'k'), ...send(3, add())]).toEqual([OUTCOME_RESERVED, LOGGED])
    expect([...send(1, add()), ...send(2, 'k')]).toEqual([LOGGED, LOGGED])
  })

  it('a write keeps its place on every counter that has blocked it', () => {
    const on = (key: Key) => ({ step: 'group', mutations: [{ kind: 'add', key, by: 1 }] }) as const
    const both = { step: 'group', mutations: ['k', 'm'].map((key) => ({ kind: 'delete', key }) as const) } as const
    block(1, both)
    const intent = range.transactions.intentOf('k', transaction)!
    range.transactions.removeIntent(intent)
    range.transactions.addIntent({ ...intent, mutation: { ...mutation, key: 'm' } })
    block(1, both)
    expect([...send(2, on('k')), ...send(3, on('m'))]).toEqual([OUTCOME_RESERVED, OUTCOME_RESERVED])
  })

  it('a delete that has queued keeps its place behind an exclusive intent', () => {
    block(1, add(-1, 0))
    for (let poll = 0; poll < 2; poll++) expect(send(2, 'k')).toEqual([OUTCOME_RESERVED])
    send(1, add(-1, 0))
    const intent = range.transactions.intentOf('k', transaction)!
    range.transactions.removeIntent(intent)
    range.transactions.addIntent({ ...intent, mutation: { kind: 'put', key: 'k', value: new Uint8Array(1) } })
    isLocked = true
    expect([...send(2, 'k'), ...send(3, add())]).toEqual([OUTCOME_LOCKED, OUTCOME_RESERVED])
  })

  it.each(['abort', 'resolve'] as const)('a lock step leaves the queue at the %s of its own coordinator', (step) => {
    const own = { nodeId: 1, incarnation: 1, sequence: 11 }
    const { mutations } = add(-1, 0)
    const lock = {
      step: 'lock',
      transaction: own,
      begunAfter: 1,
      primaryKey: 'k',
      mutations,
      secondaryKeys: [],
    } as const
    const end = { step, transaction: own, begunAfter: 1, version: 0, keys: ['k'] }
    isLocked = true
    expect([...send(1, lock), ...send(1, lock)]).toEqual([OUTCOME_LOCKED, OUTCOME_LOCKED])
    isLocked = false
    expect([...send(2, end), ...send(3, add())]).toEqual([LOGGED, OUTCOME_RESERVED])
    expect([...send(1, end), ...send(3, add())]).toEqual([LOGGED, LOGGED])
  })

  it('nobody waits for a transaction that runs again instead of asking again', () => {
    block(1, { step: 'group', mutations: [{ kind: 'delete', key: 'k', guard: { notAfter: 5 } }] })
    expect(send(2, add())).toEqual([LOGGED])
  })
})
