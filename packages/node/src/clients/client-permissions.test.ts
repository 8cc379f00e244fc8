import { createHash } from 'node:crypto'
import { CLIENT_IDS_FROM, Protocol, silentLogger } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { Authenticator, decodeWriteBlock, Login, type TransactionStep, WriteBlockBuilder } from '@cordillera/ranges'
import type { RangeRequest } from '@cordillera/rpc'
import { expect, it } from 'vitest'
import { authorize, mayReportContention } from './client-permissions.js'

const hashToken = (token: string): string => createHash('sha256').update(token).digest('hex')
const authenticator = new Authenticator({ clock: new ManualClock(), logger: silentLogger, hashToken })
const grants = [
  { access: 'write', keyspace: 'k', prefix: 'w' },
  { access: 'read', keyspace: 'k', prefix: '!r!' },
  { access: 'write', keyspace: 'cordillera.etcd', prefix: 'w' },
] as const
authenticator.load({
  users: [
    { name: 'u', roles: ['r'], tokens: [{ hash: hashToken('t'), createdMs: 0, expiresMs: null }] },
    { name: 'twin', roles: ['r'], tokens: [{ hash: hashToken('twin'), createdMs: 0, expiresMs: null }] },
    { name: 'reader', roles: ['read'], tokens: [{ hash: hashToken('read'), createdMs: 0, expiresMs: null }] },
  ],
  roles: [
    { name: 'r', grants },
    { name: 'read', grants: [{ access: 'read', keyspace: 'k', prefix: '' }] },
  ],
})
const login = new Login(authenticator, { address: 'a', authorization: 'Bearer t', certificate: undefined })

const WRITABLE = 'k\x00w'
const KEYS = [WRITABLE, 'k\x00!r!', 'k\x00hidden']
/** The positions in `KEYS` that lack an access. */
const DENIED = { write: [1, 2], read: [2] }
const transaction = { nodeId: CLIENT_IDS_FROM, incarnation: 1, sequence: 1 }
const value = Buffer.from('v')
const allowed = { kind: 'put', key: `${WRITABLE}2`, value } as const
const lock = {
  step: 'lock',
  transaction,
  begunAfter: 0,
  primaryKey: WRITABLE,
  mutations: [allowed],
  secondaryKeys: [],
} as const
const reading = { rangeId: 2, epochVersion: 1, at: 0, byFollower: false }

type Add = (builder: WriteBlockBuilder, key: string) => void

function deniedIn(request: RangeRequest) {
  const decision = authorize(login, request)
  return decision.kind === 'refused' ? decision.denied : []
}

function writeOf(add: Add): RangeRequest {
  const builder = new WriteBlockBuilder(1, transaction, 512, Protocol.addInBatches)
  for (const key of KEYS) add(builder, key)
  return { kind: 'write', rangeId: 2, count: KEYS.length, block: builder.take() }
}

/** Hides the key inside a step whose own command has an allowed key. */
function inStep(stepOf: (key: string) => TransactionStep): Add {
  return (builder, key) => builder.transact(1, WRITABLE, stepOf(key))
}

function atKey(step: TransactionStep): Add {
  return (builder, key) => builder.transact(1, key, step)
}

it.each<[string, keyof typeof DENIED, Add]>([
  ['a plain put', 'write', (builder, key) => builder.put(1, key, value)],
  ['a conditional delete', 'write', (builder, key) => builder.delete(1, key, { ifVersion: 3 })],
  ['a put in a group', 'write', inStep((key) => ({ step: 'group', mutations: [allowed, { ...allowed, key }] }))],
  [
    'an add in a group',
    'write',
    inStep((key) => ({ step: 'group', mutations: [allowed, { kind: 'add', key, by: 1 }] })),
  ],
  ['an intent to add', 'write', inStep((key) => ({ ...lock, mutations: [allowed, { kind: 'add', key, by: 1 }] }))],
  ['a check in a group', 'read', inStep((key) => ({ step: 'group', mutations: [allowed, { kind: 'check', key }] }))],
  ['an intent to delete', 'write', inStep((key) => ({ ...lock, mutations: [allowed, { kind: 'delete', key }] }))],
  ['an intent to check', 'read', inStep((key) => ({ ...lock, mutations: [{ kind: 'check', key }] }))],
  ['a primary key', 'write', inStep((key) => ({ ...lock, primaryKey: key }))],
  ['a secondary key', 'read', inStep((key) => ({ ...lock, secondaryKeys: [key] }))],
  ['an enlisted key', 'read', inStep((key) => ({ step: 'enlist', transaction, secondaryKeys: [key] }))],
  ['a resolved key', 'read', inStep((key) => ({ step: 'resolve', transaction, version: 9, keys: [key] }))],
  ['a discarded intent', 'read', inStep((key) => ({ step: 'resolve', transaction, version: 0, keys: [key] }))],
  [
    'a reserved key',
    'read',
    inStep((start) => ({ step: 'reserve', ticket: 1, holdMs: 1, spans: [{ start, end: `${start}\x00` }] })),
  ],
  [
    'a reserved span',
    'write',
    inStep((start) => ({ step: 'reserve', ticket: 1, holdMs: 1, spans: [{ start, end: `${start}z` }] })),
  ],
  ['enlist', 'write', atKey({ step: 'enlist', transaction, secondaryKeys: [] })],
  ['stage', 'write', atKey({ step: 'stage', transaction })],
  ['commit', 'write', atKey({ step: 'commit', transaction })],
  ['abort', 'read', atKey({ step: 'abort', transaction, begunAfter: 0 })],
  ['forget', 'write', atKey({ step: 'forget', transaction })],
  ['the end of a session', 'read', atKey({ step: 'recall' })],
])('%s needs %s access', (_, access, add) => {
  expect(deniedIn(writeOf(add))).toEqual(DENIED[access])
})

it.each<TransactionStep>([
  lock,
  { step: 'enlist', transaction, secondaryKeys: [] },
  { step: 'stage', transaction },
  { step: 'commit', transaction },
  { step: 'abort', transaction, begunAfter: 0 },
  { step: 'resolve', transaction, version: 0, keys: [] },
  { step: 'forget', transaction },
  { step: 'recall' },
])('a user without a write grant cannot put a $step step into a log', (step) => {
  const reader = new Login(authenticator, { address: 'a', authorization: 'Bearer read', certificate: undefined })
  expect(authorize(reader, writeOf(atKey(step)))).toMatchObject({ reason: 'forbidden', denied: [0, 1, 2] })
})

it('a grant for some etcd keys allows no native write to them', () => {
  const key = 'cordillera.etcd\x00w'
  const builder = new WriteBlockBuilder(1, transaction).put(1, key, value).delete(2, key)
  builder.transact(3, WRITABLE, { step: 'group', mutations: [allowed, { ...allowed, key }] })
  const write: RangeRequest = { kind: 'write', rangeId: 2, count: 3, block: builder.take() }
  expect(deniedIn(write)).toEqual([0, 1, 2])
  const admin = new Login(authenticator, { address: 'a', authorization: undefined, certificate: 'admin' })
  expect(authorize(admin, write)).toBe(write)
})

it("does not let a client recall another user's idempotent request", () => {
  const idempotency = Buffer.alloc(32, 7)
  const recall = writeOf((builder) => builder.transact(1, WRITABLE, { step: 'recall' }, { idempotency }))
  const twin = new Login(authenticator, { address: 'a', authorization: 'Bearer twin', certificate: undefined })
  const [first, again, other] = [login, login, twin].map((user) => {
    const request = authorize(user, recall)
    return request.kind === 'write' && decodeWriteBlock(request.block).commands.map(({ guard }) => guard?.idempotency)
  })
  expect(first).toEqual(KEYS.map(() => login.ownIdempotency(idempotency)))
  expect(again).toEqual(first)
  expect(other).toEqual(KEYS.map(() => twin.ownIdempotency(idempotency)))
  expect(other).not.toEqual(first)
})

it('stores the outcome of an idempotent request only with a key that the user may write', () => {
  const idempotency = Buffer.alloc(32)
  const recall = writeOf((builder, key) => builder.transact(1, key, { step: 'recall' }, { idempotency }))
  expect(deniedIn(recall)).toEqual(DENIED.write)
})

it('checks every key of a read', () => {
  expect(deniedIn({ kind: 'read', keys: KEYS, ...reading })).toEqual(DENIED.read)
  expect(deniedIn({ kind: 'gets', rangeId: 2, keys: KEYS, rangeIds: KEYS.map(() => 2) })).toEqual(DENIED.read)
})

it('checks the whole span of a scan, and trims the stray bound of a sublevel', () => {
  const scan = {
    kind: 'scan',
    start: 'k\x00!r!',
    reverse: false,
    limit: 1,
    bytesMax: 1,
    values: true,
    ...reading,
  } as const
  for (const end of [null, '', 'k\x00!r#', WRITABLE]) expect(deniedIn({ ...scan, end })).toEqual([0])
  expect(authorize(login, { ...scan, end: 'k\x00!r"\x00' })).toEqual({ ...scan, end: 'k\x00!r"' })
})

it('sends a client to another node while the list of users is outdated', ({ onTestFinished }) => {
  authenticator.isOutdated = true
  onTestFinished(() => {
    authenticator.isOutdated = false
  })
  expect(authorize(login, { kind: 'terms' } as Parameters<typeof authorize>[1])).toMatchObject({ reason: 'not-ready' })
})

it('only a writer may report contention, and only for its own keys', () => {
  const reader = new Login(authenticator, { address: 'a', authorization: 'Bearer read', certificate: undefined })
  expect(KEYS.map((key) => mayReportContention(login, key))).toEqual([true, true, false])
  expect(KEYS.map((key) => mayReportContention(reader, key))).toEqual([false, false, false])
})
