import { Buffer } from 'node:buffer'
import { hasCode, PROTOCOL_NEWEST, PROTOCOLS } from '@cordillera/base'
import { expect, it } from 'vitest'
import { applyEntry } from './apply/apply-entry.js'
import { RangeMetadata } from './apply/range-metadata.js'
import { encodeIdempotencyRecord } from './commands/idempotency-record.js'
import type { TransactionStep } from './commands/transaction-command.js'
import { joinBlocks, WriteBlockBuilder } from './commands/write-block.js'
import type { WriteGuard } from './commands/write-guard.js'
import { encodeEtcdValue } from './data/add-on-keyspaces.js'
import { encodeStoredValue } from './data/stored-value.js'
import { type AdminCommand, decodeAdminCommand, encodeAdminCommand } from './descriptors/admin-command.js'
import type { Descriptor } from './descriptors/descriptor.js'
import { decodeDescriptor, encodeDescriptor } from './descriptors/descriptor-codec.js'
import { decodeReplicaChanges, encodeReplicaChanges } from './descriptors/replica-change.js'

// Encodes samples in every protocol, and compares them with the bytes in `layouts/`. The types
// demand a sample for each kind. See "Changing a layout" in the README of `rpc`.

const epoch = { version: 3, confVersion: 2 }
const range: Descriptor = {
  rangeId: 7,
  start: 'a',
  end: 'z',
  epoch,
  replicas: [{ replicaId: 4, nodeId: 2, type: 'voter' }],
}
const frozen: Required<Descriptor> = {
  ...range,
  merge: { kind: 'frozen', leftId: 6, attempt: 9 },
  lastMerge: 9,
  lastMerged: 8,
}

const commands: Record<AdminCommand['kind'], AdminCommand> = {
  split: { kind: 'split', epoch, key: 'm', rangeId: 8, replicaIds: [5] },
  begin: { kind: 'begin', version: 3, rightId: 8, attempt: 9 },
  freeze: { kind: 'freeze', version: 3, leftId: 6, attempt: 9 },
  merge: { kind: 'merge', epoch, attempt: 9, right: frozen },
  abort: { kind: 'abort', attempt: 9 },
  thaw: { kind: 'thaw', version: 3, leftId: 6, attempt: 9 },
  end: { kind: 'end', attempt: 9 },
  recover: { kind: 'recover', version: 300 },
  refuse: { kind: 'refuse', rightId: 8, attempt: 9 },
}
const changes = (['add-learner', 'promote', 'remove'] as const).map((kind) => ({ kind, replicaId: 4, nodeId: 2 }))

const session = { nodeId: 3, incarnation: 2 }
const transaction = { ...session, sequence: 1 }
const value = Buffer.from('v')
const mutations = [
  { kind: 'put', key: 'k', value },
  { kind: 'delete', key: 'l' },
  { kind: 'check', key: 'm', guard: { ifVersion: 0 } },
] as const
const additions = [
  { kind: 'add', key: 'n', by: -7, ttlMs: 8 },
  { kind: 'add', key: 'o', by: 300, guard: { ifVersion: 0 } },
] as const
const steps: Record<TransactionStep['step'], TransactionStep> = {
  group: { step: 'group', mutations },
  lock: { step: 'lock', transaction, begunAfter: 5, primaryKey: 'k', mutations, secondaryKeys: ['zz'] },
  enlist: { step: 'enlist', transaction, secondaryKeys: ['zzz'] },
  stage: { step: 'stage', transaction },
  commit: { step: 'commit', transaction, lockedAt: 300 },
  abort: { step: 'abort', transaction, begunAfter: 5 },
  resolve: { step: 'resolve', transaction, version: 400, keys: ['l'] },
  forget: { step: 'forget', transaction, others: [7, 300] },
  recall: { step: 'recall' },
  record: { step: 'record', added: [{ start: 'b', end: 'c' }], dropped: [{ start: 'd', end: 'e' }] },
  evict: { step: 'evict', bytesMax: 4_096 },
  reserve: { step: 'reserve', ticket: 3, spans: [{ start: 'b', end: 'c' }], holdMs: 100 },
  release: { step: 'release', ticket: 3 },
  add: { step: 'add', by: -7, ttlMs: 8 },
  touch: { step: 'touch', ttlMs: 8 },
}
const guards: Required<Omit<WriteGuard, 'expiresAt' | 'inherits'>> = {
  ifVersion: 6,
  ifPresent: true,
  notAfter: 7,
  idempotency: Buffer.alloc(32, 1),
  ttlMs: 8,
  before: 9,
}

const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString('hex')

/** Leaves out a sample that the protocol refuses. */
function line(name: string, describe: () => string): string {
  try {
    return `${name} ${describe()}\n`
  } catch (error) {
    if (hasCode(error, 'UPGRADE_PENDING')) return ''
    throw error
  }
}

function layouts(protocol: number): string[] {
  function roundTrip<T>(sample: T, encode: (sample: T) => Uint8Array, decode: (bytes: Uint8Array) => T): string {
    const bytes = hex(encode(sample))
    expect(hex(encode(decode(Buffer.from(bytes, 'hex'))))).toBe(bytes)
    return bytes
  }

  const metadata = new RangeMetadata()
  const view = {
    descriptor: range,
    metadata,
    versionOf: () => 0,
    endOf: () => 0,
    modifiedOf: (key: string) =>
      key === 's' ? { version: 1, value: Buffer.from('40'), expiresAt: 2 ** 40 } : undefined,
    valueHeaderOf: () => undefined,
    idempotencyRecordOf: () => undefined,
  }
  let applied = 0
  /** Also records what the entry does, because all releases must agree on that. */
  function entry(add: (block: WriteBlockBuilder, sequence: number) => WriteBlockBuilder): string {
    const block = add(new WriteBlockBuilder(epoch.version, session, 64, protocol), applied + 1).take(1, 5)
    const bytes = joinBlocks(0, 100 * ++applied, [block])
    const { writes, idempotencyRecords } = applyEntry(view, bytes)
    const table = roundTrip(metadata, (one) => one.encode(protocol), RangeMetadata.decode)
    const records = idempotencyRecords.map((record) => hex(encodeIdempotencyRecord(record)))
    return [hex(bytes), ...Array.from(writes, ({ key, version }) => `${key}@${version}`), ...records, table].join(' ')
  }

  return [
    line('descriptor', () => roundTrip<Descriptor>(frozen, (one) => encodeDescriptor(one, protocol), decodeDescriptor)),
    line('changes', () => roundTrip(changes, (one) => encodeReplicaChanges(one, 0, protocol), decodeReplicaChanges)),
    line('value', () => hex(encodeStoredValue(2 ** 40, value))),
    ...Object.entries(commands).map(([kind, command]) =>
      line(`admin ${kind}`, () =>
        roundTrip(command, (one) => encodeAdminCommand(one, 0, protocol), decodeAdminCommand),
      ),
    ),
    ...Object.entries(steps).map(([name, step]) =>
      line(`step ${name}`, () => entry((block, n) => block.transact(n, 'k', step))),
    ),
    line('delete', () => entry((block, n) => block.delete(n, 'b'))),
    ...Object.entries(guards).map(([name, guard]) =>
      line(`put ${name}`, () => entry((block, n) => block.put(n, 'b', value, { [name]: guard }))),
    ),
    line('put inherits', () => {
      const stored = encodeEtcdValue({ createRevision: 2 ** 40, writeCount: 3, lease: 0n, value })
      return entry((block, n) => block.put(n, 'b', stored, { inherits: true }))
    }),
    line('group add', () => entry((block, n) => block.transact(n, 'n', { step: 'group', mutations: additions }))),
    line('lock add', () => {
      const lock = { step: 'lock', begunAfter: 5, primaryKey: 'n', mutations: additions, secondaryKeys: [] } as const
      return entry((block, n) => block.transact(n, 'n', { transaction: { ...session, sequence: n }, ...lock }))
    }),
    line('recall add', () => entry((block, n) => block.transact(n, 'k', { step: 'recall', notAnIntegerAt: 1 }))),
    line('bounded add', () => entry((block, n) => block.transact(n, 'n', { step: 'add', by: -7, min: -300, max: 9 }))),
    line('bounded group', () => {
      const mutations = [
        { ...additions[0], min: 0 },
        { ...additions[1], max: 400 },
      ]
      return entry((block, n) => block.transact(n, 'n', { step: 'group', mutations }))
    }),
    line('recall bound', () => entry((block, n) => block.transact(n, 'k', { step: 'recall', outOfBoundsAt: 1 }))),
    ...(['lock', 'group'] as const).map((step) =>
      line(`shared ${step}`, () => {
        const mutations = [{ kind: 'add', key: 's', by: -7, min: 0 }] as const
        const lock = { begunAfter: 5, primaryKey: 's', mutations, secondaryKeys: [] }
        return entry((block, n) =>
          block.transact(n, 's', { step, transaction: { ...session, sequence: n }, ...lock }, { before: 2 ** 40 }),
        )
      }),
    ),
  ]
}

it.each(PROTOCOLS)('writes the recorded bytes of protocol %i', async (protocol) => {
  await expect(layouts(protocol).join('')).toMatchFileSnapshot(`../layouts/${protocol}.txt`)
})

it('writes every sample in the newest protocol', () => {
  expect(layouts(PROTOCOL_NEWEST)).not.toContain('')
})
