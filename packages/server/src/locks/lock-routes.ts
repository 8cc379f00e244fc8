import { Buffer, isUtf8 } from 'node:buffer'
import type { IncomingMessage } from 'node:http'
import {
  AcquireQuery,
  BrokenLockSchema,
  type GrantedLock,
  GrantedLockSchema,
  type LockInfo,
  type LockList,
  LockListQuery,
  LockListSchema,
  LockQuery,
  LockSchema,
  ReleaseQuery,
} from '@cordillera/api'
import {
  asBuffer,
  badRequest,
  CordilleraError,
  type Key,
  keyToText,
  type MemoryReservation,
  outOfMemory,
  prefixEnd,
  withinWait,
} from '@cordillera/base'
import {
  breakLock,
  byToken,
  type CoordinationStore,
  createEntry,
  holderOf,
  idOf,
  LOCK_VALUE_BYTES_MAX,
  type LockEntry,
  lockHeld,
  lockLost,
  lockUnanswered,
  queuePrefix,
  readEntries,
  readEntry,
  readQueue,
  removeEntry,
  renewEntry,
  SESSION_TTL_MS,
  tooManyWaiters,
} from '@cordillera/coordination'
import { DEFAULT_KEYSPACE, expiryMs, locksPrefix } from '@cordillera/ranges'
import type { FastifyReply } from 'fastify'
import { checkKeyspace } from '../keys/keyspace-parameter.js'
import { refuseTrailers } from '../messages/conditions.js'
import { type BodyLimit, readBody } from '../messages/request-body.js'
import { type ApiRequest, type ApiRoute, route } from '../routing/api-route.js'
import type { ServerDeps } from '../server-deps.js'

const VALUE_LIMIT: BodyLimit = { bytesMax: LOCK_VALUE_BYTES_MAX, code: 'VALUE_TOO_LARGE' }
/** The list is one answer without pages, so this bounds its memory. A prefix narrows it. */
const LISTED_ENTRIES_MAX = 2_000
/** An estimate of one place in an answer, besides its id. */
const PLACE_BYTES = 128
/** The most that JSON needs for one byte of a string. */
const ESCAPED_BYTES_MAX = 6

export function lockRoutes(deps: ServerDeps): ApiRoute[] {
  const common = { path: '/v1/locks', tag: 'locks', audience: 'user' } as const
  const inTime = <T>({ waitMs }: { waitMs?: number }, work: Promise<T>, onLate: () => Error): Promise<T> =>
    waitMs === undefined ? work : withinWait(deps.clock, waitMs, work, onLate)
  return [
    route({
      ...common,
      method: 'POST',
      operationId: 'acquireLock',
      summary: 'Take a lock, wait for it, or renew it',
      description:
        'Each request renews your place in the queue, so it is safe to repeat. A holder repeats it with `token` every quarter of `ttlMs`. It must stop working if no request that it sent in the last 0.9 × `ttlMs` − 4,000 ms has succeeded.',
      query: AcquireQuery,
      readsBody: true,
      rawBody: 'The value for elections, of up to 4,000 bytes. An empty body keeps the value.',
      answers: { 200: { description: 'You hold the lock.', schema: GrantedLockSchema } },
      refusals: ['LOCK_HELD', 'LOCK_LOST', 'CONFLICT', 'VALUE_TOO_LARGE', 'OUTCOME_UNKNOWN', 'DISK_FULL'],
      handle: (request, reply, memory) => inTime(request.query, acquire(request, reply, memory, deps), placeUnknown),
    }),
    route({
      ...common,
      method: 'GET',
      operationId: 'getLock',
      summary: 'Show the holder and the waiters, or wait for another holder',
      query: LockQuery,
      answers: { 200: { description: 'The lock, also if `waitMs` passed without a change.', schema: LockSchema } },
      handle: async ({ raw, query }, reply) => {
        const { not, waitMs = 0 } = query
        if (not === undefined && query.waitMs !== undefined) throw badRequest('waitMs requires not')
        const prefix = prefixOf(query)
        const store = deps.locks.admit(raw, [prefix, { start: prefix, end: prefixEnd(prefix)! }], 'snapshot')
        const isKnown = (holder: LockEntry | undefined): boolean => (holder?.token ?? 0) === not
        const queue = deps.locks.wait(raw, reply.raw, prefix, async (queues, signal) => {
          const found = await queues.awaitOtherHolder(prefix, isKnown, deps.clock.now() + waitMs, signal)
          if (raw.socket.destroyed) throw new CordilleraError('UNAVAILABLE', { detail: 'the client has disconnected' })
          // A server that closes ends the wait early.
          return found ?? readQueue(store, prefix)
        })
        const { entries } = await inTime(query, queue, lockUnanswered)
        holdAnswer(raw, [entries], deps)
        return infoOf(query.name, entries)
      },
    }),
    route({
      ...common,
      method: 'DELETE',
      operationId: 'releaseLock',
      summary: 'Release a lock, leave its queue, or break it',
      description:
        'Release a lock only after every write with its `while` has been answered. After a 504 for such a write, let the lock end by itself instead.',
      query: ReleaseQuery,
      answers: {
        202: { description: 'The lock is broken, and passes on at `freeAt`.', schema: BrokenLockSchema },
        204: { description: 'The place with this token is gone, or was broken.' },
      },
      refusals: ['NOT_FOUND', 'OUTCOME_UNKNOWN', 'DISK_FULL'],
      handle: (request, reply) => release(request, reply, deps),
    }),
    route({
      ...common,
      method: 'GET',
      path: '/v1/locks/all',
      operationId: 'listLocks',
      summary: 'List the locks of a keyspace',
      query: LockListQuery,
      answers: { 200: { description: 'The locks that have a holder or a waiter, by name.', schema: LockListSchema } },
      handle: (request) => list(request, deps),
    }),
  ]
}

async function acquire(
  { raw, query }: ApiRequest<typeof AcquireQuery>,
  reply: FastifyReply,
  memory: MemoryReservation,
  { locks, clock }: ServerDeps,
): Promise<GrantedLock> {
  const prefix = prefixOf(query)
  // The value is small, so it never waits for memory.
  const value = await readBody(raw, memory, VALUE_LIMIT, 0)
  refuseTrailers(raw)
  const endMs = clock.now() + (query.waitMs ?? 0)
  const store = locks.admit(raw, prefix, 'renewal')
  const own = await takePlace(store, prefix + query.id, query, value)
  const turn = await locks.wait(raw, reply.raw, prefix, (queues, signal) =>
    queues.awaitTurn(prefix, own, endMs, signal),
  )
  if (turn.kind === 'first') return { token: own.token, until: own.until, ttlMs: own.ttlMs }
  if (turn.kind === 'waiting') throw lockHeld(turn.first, { token: own.token })
  if (turn.kind === 'gone') throw query.token === undefined ? lockHeld(undefined) : lockLost('has ended or was broken')
  await removeEntry(store, own)
  throw tooManyWaiters()
}

function placeUnknown(): CordilleraError {
  const detail = 'the cluster did not answer in time, and you may have a place in the queue; ask again'
  return new CordilleraError('OUTCOME_UNKNOWN', { detail })
}

/** Enough to lose a race or two. A foreign value under the key would fail for ever. */
const CREATES_MAX = 3

/** Renews the client's entry, or creates it. */
async function takePlace(
  store: CoordinationStore,
  key: Key,
  { ttlMs = SESSION_TTL_MS.default, waitMs = 0, token }: ApiRequest<typeof AcquireQuery>['query'],
  value: Uint8Array,
): Promise<LockEntry> {
  // A race with the same id costs one attempt. A value that is not an entry makes all of them fail.
  for (let failedCreates = 0; failedCreates < CREATES_MAX;) {
    const known = await readEntry(store, key)
    if (known?.isBroken) throw lockLost('was broken; use another id to wait for it again')
    if (token !== undefined && known?.token !== token) throw lockLost('has ended')
    const waitMsMax = Math.floor((known?.ttlMs ?? ttlMs) / 3)
    // The entry is not renewed during the wait, and a new holder needs time for its work.
    if (waitMs > waitMsMax) throw badRequest(`waitMs must be at most ${waitMsMax}, a third of the time to live`)
    const isSame = known === undefined || value.length === 0 || Buffer.compare(value, known.value) === 0
    const own = await (known
      ? renewEntry(store, known, isSame ? undefined : value)
      : createEntry(store, { key, ttlMs, value }))
    if (own !== undefined) return own
    if (known === undefined) failedCreates++
  }
  throw new CordilleraError('CONFLICT', { detail: 'another value occupies the key of this id; use another id' })
}

async function release({ raw, query }: ApiRequest<typeof ReleaseQuery>, reply: FastifyReply, { locks }: ServerDeps) {
  const prefix = prefixOf(query)
  const { id, token } = query
  const store = locks.admit(raw, prefix, 'renewal')
  if (query.break ? (id ?? token) !== undefined : id === undefined || token === undefined)
    throw badRequest('give either id and token, or break=true')
  locks.requireAccess(raw, 'write', prefix)
  if (query.break) {
    const broken = await breakLock(store, prefix)
    if (broken === undefined) throw new CordilleraError('NOT_FOUND', { detail: 'nobody holds this lock' })
    return reply.code(202).send({ id: idOf(broken), token: broken.token, freeAt: expiryMs(broken.until) })
  }
  const own = await readEntry(store, prefix + id)
  if (own !== undefined && own.token === token) await removeEntry(store, own)
  return reply.code(204).send()
}

async function list({ raw, query }: ApiRequest<typeof LockListQuery>, deps: ServerDeps): Promise<LockList> {
  const { keyspace = DEFAULT_KEYSPACE, prefix = '' } = query
  checkKeyspace(keyspace, false)
  if (prefix !== '') prefixOf({ keyspace, name: prefix })
  const start = locksPrefix(keyspace)
  const store = deps.locks.admit(raw, [{ start: start + prefix, end: prefixEnd(start + prefix)! }], 'snapshot')
  const { entries, more } = await readEntries(store, start + prefix, LISTED_ENTRIES_MAX)
  const queues = new Map<Key, LockEntry[]>()
  for (const entry of entries) {
    const name = entry.key.slice(start.length, entry.key.lastIndexOf('\x00'))
    if (queues.get(name)?.push(entry) === undefined) queues.set(name, [entry])
  }
  // The last queue may be incomplete, and would then show the wrong holder.
  const complete = [...queues].slice(0, more ? -1 : undefined)
  for (const [, queue] of complete) queue.sort(byToken)
  holdAnswer(raw, queues.values(), deps)
  return { locks: complete.map(([name, queue]) => infoOf(name, queue)), more }
}

/**
 * Holds memory while an answer is built, or throws OVERLOADED. The app counts only finished
 * answers, and one scan can start those of many requests at once.
 */
function holdAnswer(
  req: IncomingMessage,
  queues: Iterable<readonly LockEntry[]>,
  { clock, memoryOf }: ServerDeps,
): void {
  let bytes = 0
  for (const queue of queues) {
    const [first] = queue
    if (first !== undefined) bytes += ESCAPED_BYTES_MAX * (first.key.length + first.value.length)
    for (const { key } of queue) bytes += PLACE_BYTES + ESCAPED_BYTES_MAX * (key.length - key.lastIndexOf('\x00'))
  }
  const memory = memoryOf(req.socket, 'admin')
  if (!memory.tryHold(bytes)) throw outOfMemory()
  clock.defer(() => memory.close())
}

function prefixOf({ keyspace = DEFAULT_KEYSPACE, name }: { keyspace?: string; name: Key }): Key {
  checkKeyspace(keyspace, false)
  return queuePrefix(keyspace, name)
}

function infoOf(name: Key, entries: readonly LockEntry[]): LockInfo {
  const holder = holderOf(entries[0])
  const queue = entries.map((entry) => ({
    id: idOf(entry),
    token: entry.token,
    expiresAt: expiryMs(entry.until),
    ...(entry.isBroken && { broken: true as const }),
  }))
  const shown = holder && { id: idOf(holder), token: holder.token, ...textOf(holder.value) }
  return { name: keyToText(name) ?? name, holder: shown ?? null, queue }
}

function textOf(value: Uint8Array): { value: string; encoding?: 'base64url' } {
  if (isUtf8(value)) return { value: asBuffer(value).toString() }
  return { value: asBuffer(value).toString('base64url'), encoding: 'base64url' }
}
