import { ByteReader, ByteWriter, PROTOCOL_NEWEST } from '@cordillera/base'
import {
  COUNTER_BOUND,
  type DedupSessionId,
  type Descriptor,
  type Mutation,
  PREFIXED_KEY_BYTES_MAX,
  SafePoint,
  SYSTEM_RANGE_ID,
  spanContains,
  type TransactionStep,
  TTL_MS_MAX,
  WRITE_SINCE,
  WriteBlockBuilder,
  type WriteGuard,
} from '@cordillera/ranges'
import type { RangeRequest, WriteRequest } from '@cordillera/rpc'
import { CLIENT_TIMESTAMPS_MAX } from '@cordillera/timestamps'
import { type ExtremeValueGenerator, OTHERS_KEYS, OWN_KEYS, STORED_PREFIX } from './values.ts'

/** The inputs from which a request to one range is generated. */
export interface Context {
  readonly values: ExtremeValueGenerator
  readonly range: Descriptor
  readonly session: DedupSessionId
  /** Names the transaction that the request's steps usually belong to. */
  readonly transactionSequence: number
  nextSequence(): number
}

type KeyOfAny<T> = T extends unknown ? keyof T : never
type Generators<Name extends string> = Readonly<Record<Name, (context: Context) => unknown>>
type ReadKind = Exclude<RangeRequest['kind'], 'write'>

export const COMMANDS = ['put', 'delete', ...Object.keys(WRITE_SINCE.steps)]
/** A node closes the connection of a client that sends one of these, so they are sent seldom. */
export const FOR_NODES = ['record', 'evict', 'index', 'outcome']
const FOR_PUTS = ['ttlMs', 'expiresAt', 'inherits']

function key({ values, range, session }: Context, keys = OWN_KEYS): string {
  const inRange = keys.filter((name) => spanContains(range, STORED_PREFIX + name))
  const ordinary = values.pick(inRange.length > 0 && values.chance(0.97) ? inRange : keys)
  // The shared keys are locked most of the time, so most sessions have keys of their own.
  const suffix = session.incarnation % 4 === 0 || OTHERS_KEYS.includes(ordinary) ? '' : `/${session.incarnation}`
  return (STORED_PREFIX + values.text(ordinary + suffix)).slice(0, PREFIXED_KEY_BYTES_MAX)
}

const readableKey = (context: Context) => key(context, [...OWN_KEYS, ...OTHERS_KEYS])
const keys = (context: Context) => context.values.list(() => readableKey(context))
const count = ({ values }: Context) => values.count()
const timestamp = ({ values }: Context) => values.timestamp()
const timestampOrZero = ({ values }: Context) => (values.chance() ? 0 : values.timestamp())
const ttlMs = ({ values }: Context) => values.count(500, TTL_MS_MAX)
const senderReplica = ({ values }: Context) => ({ replicaId: values.count(), term: values.count() })
const transaction = ({ values, session, transactionSequence }: Context) => ({
  sequence: values.count(transactionSequence),
  ...session,
})
const spans = (context: Context) =>
  [...new Set(keys(context))].sort().map((start) => ({ start, end: start + context.values.pick(['\0', '\0', 'z']) }))

/** A new option of a write, field of a step or kind of request does not compile without a generator. */
const GUARD_FIELDS: Generators<keyof WriteGuard> = {
  ifVersion: timestampOrZero,
  ifPresent: () => true,
  notAfter: timestamp,
  idempotency: ({ values }) => Buffer.alloc(32, values.pick([0, 1, 255])).fill(values.pick([0, 1]), 16),
  ttlMs,
  expiresAt: timestamp,
  before: timestamp,
  inherits: () => true,
}

const bound = ({ values }: Context): number | undefined =>
  values.chance() ? undefined : values.pick([1, -1]) * values.count()

const STEP_FIELDS: Generators<Exclude<KeyOfAny<TransactionStep>, 'step'>> = {
  by: ({ values }) => values.pick([1, -1]) * values.count(1, COUNTER_BOUND - 1),
  ttlMs,
  mutations: (context) => context.values.list((index) => mutation(context, index)),
  ticket: count,
  transaction,
  begunAfter: timestamp,
  primaryKey: (context) => (context.values.chance(0.7) ? key(context) : STORED_PREFIX + context.values.pick(OWN_KEYS)),
  secondaryKeys: keys,
  lockedAt: timestamp,
  version: timestampOrZero,
  keys,
  others: ({ values }) => values.list(() => values.count(), 63),
  mismatch: ({ values }) => (values.chance() ? { version: values.timestamp() } : { position: values.count() }),
  notAnIntegerAt: count,
  outOfBoundsAt: count,
  min: bound,
  max: bound,
  added: spans,
  dropped: spans,
  bytesMax: count,
  spans,
  holdMs: count,
}

export const READS: { [Kind in ReadKind]: (context: Context) => Extract<RangeRequest, { kind: Kind }> } = {
  gets(context) {
    const { values, range } = context
    const asked = keys(context)
    const rangeIds = asked.map(() => values.count(range.rangeId) || 1)
    const senderReplicas = values.chance() ? undefined : asked.map(() => senderReplica(context))
    return { kind: 'gets', rangeId: range.rangeId, keys: asked, rangeIds, senderReplicas }
  },
  read: (context) => ({
    kind: 'read',
    ...readFields(context),
    keys: keys(context),
    ...(context.values.chance(0.3) && { staleMs: count(context) }),
  }),
  scan(context) {
    const { values } = context
    const flags = ['isBackground', 'isCount', 'isAhead'].map((flag) => [flag, values.chance(0.3)])
    const [start, last] = [key(context), key(context)].sort()
    return {
      kind: 'scan',
      ...readFields(context),
      ...Object.fromEntries(flags),
      start,
      end: values.chance(0.2) ? context.range.end : `${last}\0`,
      reverse: values.chance(),
      values: values.chance(),
      // A limit of 0 still gets one entry, for which the client drops its connection.
      limit: values.count() || 1,
      bytesMax: values.count(1_000, 2 ** 24),
    }
  },
  timestamps(context) {
    const { values } = context
    const holds = new ByteWriter(64).varint(1).varint(values.timestamp())
    holds.key(key(context).slice(0, 128)).varint(values.timestamp())
    return {
      kind: 'timestamps',
      rangeId: SYSTEM_RANGE_ID,
      ...senderReplica(context),
      nodeId: values.count() || 1,
      count: values.count(1, CLIENT_TIMESTAMPS_MAX),
      oldestSnapshot: values.timestamp(),
      hasSnapshots: values.chance(),
      holds: values.chance() ? undefined : SafePoint.read(new ByteReader(holds.view())),
    }
  },
  index: (context) => ({ kind: 'index', ...readFields(context) }),
  outcome: (context) => ({
    kind: 'outcome',
    ...readFields(context),
    primaryKey: key(context),
    transaction: transaction(context),
  }),
  terms: ({ values, range }) => ({
    kind: 'terms',
    rangeId: values.count(range.rangeId) || 1,
    rangeIds: values.list(() => values.count() || 1),
  }),
}

function readFields(context: Context) {
  const { values, range } = context
  const epochVersion = values.chance(0.9) ? range.epoch.version : values.count()
  const sender = values.chance() && { senderReplica: senderReplica(context) }
  return { rangeId: range.rangeId, epochVersion, at: timestampOrZero(context), byFollower: values.chance(), ...sender }
}

/** A block with this command, often among others. */
export function newWrite(context: Context, command: string): WriteRequest {
  const { values, session } = context
  const { rangeId, epochVersion } = readFields(context)
  const other = () => values.pick(COMMANDS.filter((name) => !FOR_NODES.includes(name)))
  const commands = values.pick([[command], ['lock', command], ['lock', other(), command], [other(), command, other()]])
  const builder = new WriteBlockBuilder(epochVersion, session, undefined, PROTOCOL_NEWEST)
  // This is nearly the longest distance between two sequence numbers that a block can express.
  const distance = values.isExtreme() && values.chance(0.3) ? 2 ** 52 - 2 ** 20 : 0
  const commandKey = key(context)
  for (const [index, name] of commands.entries()) {
    const sequence = context.nextSequence() + index * distance
    if (name === 'put') builder.put(sequence, commandKey, values.value(), guard(context, name))
    else if (name === 'delete') builder.delete(sequence, commandKey, guard(context, name))
    else builder.transact(sequence, commandKey, step(context, name as TransactionStep['step']), guard(context, name))
  }
  const block = builder.take(values.chance(0.95) ? 0 : values.count(), values.timestamp())
  return { kind: 'write', rangeId, count: commands.length, block }
}

function step(context: Context, name: TransactionStep['step']): TransactionStep {
  const optional = ['lockedAt', 'others', 'mismatch', ...(name === 'group' || name === 'lock' ? ['ticket'] : [])]
  const fields = Object.entries(STEP_FIELDS)
    .filter(([field]) => field in WRITE_SINCE.steps[name] && (!optional.includes(field) || context.values.chance()))
    .map(([field, generate]) => [field, generate(context)])
  const made = { step: name, ...Object.fromEntries(fields) }
  // A transaction gets its record only when it locks its primary key.
  if (name === 'lock' && made.mutations.length > 0 && context.values.chance(0.6))
    made.primaryKey = made.mutations[0].key
  return made
}

function guard(context: Context, kind: string): WriteGuard | undefined {
  if (context.values.chance()) return undefined
  const allowed = Object.entries(GUARD_FIELDS).filter(([field]) => kind === 'put' || !FOR_PUTS.includes(field))
  const fields = allowed.filter(() => context.values.chance(0.15))
  return Object.fromEntries(fields.map(([field, generate]) => [field, generate(context)]))
}

function mutation(context: Context, index: number): Mutation {
  const { values } = context
  const kind = values.pick(Object.keys(WRITE_SINCE.mutations))
  const chosen = kind === 'check' ? readableKey(context) : key(context)
  const { idempotency, before, ...allowed } = guard(context, kind) ?? {}
  // A step may name each key only once.
  const own = index < 2 ? { key: chosen, guard: allowed } : { key: chosen + index }
  if (kind === 'add')
    return {
      kind,
      by: STEP_FIELDS.by(context),
      ttlMs: ttlMs(context),
      min: bound(context),
      max: bound(context),
      ...own,
    } as Mutation
  return { kind, value: values.value(), ...own } as Mutation
}
