import {
  assert,
  assertNever,
  type Clock,
  CordilleraError,
  conflict,
  type Key,
  MAKE_ROOM,
  mebibytes,
  type NodeId,
} from '@cordillera/base'
import {
  BATCH_LIMITS,
  type BatchLimits,
  expiryOfOutcome,
  isStorableKey,
  KEY_BYTES_MAX,
  MODIFIED_BYTES_MAX,
  type Mutation,
  memoryOfStep,
  OUTCOME_RESERVED,
  type OutcomeCode,
  outcomeKind,
  PREFIXED_KEY_BYTES_MAX,
  positionOfMismatch,
  positionOfNotAnInteger,
  positionOfOutOfBounds,
  userKeyBytes,
  VALUE_BYTES_MAX,
} from '@cordillera/ranges'
import type { RangeSender, RefusedReply } from '@cordillera/rpc'
import { failedAddition } from '../commit/failed-additions.js'
import type { AnyBatch, BatchRoute } from './range-batch.js'
import type { RequestOutcome } from './route-decision.js'

/**
 * After a range reports full disks, puts fail for this long without being sent. That spares the
 * link values that would be refused, and soon notices freed space.
 */
const DISK_FULL_MS = 250

/** A backstop. The gateway checks the exact limit, without the keyspace's prefix. */
export function refuseKey(keyBytes: number): CordilleraError | undefined {
  if (keyBytes <= PREFIXED_KEY_BYTES_MAX) return undefined
  const detail = `the key has ${keyBytes} bytes with the prefix of its keyspace; the limit is ${PREFIXED_KEY_BYTES_MAX}`
  return new CordilleraError('KEY_TOO_LARGE', { detail })
}

/** A leader would refuse the whole block of such a put, with the writes of other callers in it. */
export function refusePut(key: Key, valueBytes: number): CordilleraError | undefined {
  if (!isStorableKey(key)) {
    const detail = `the key has ${userKeyBytes(key)} bytes; the limit is ${KEY_BYTES_MAX}`
    return new CordilleraError('KEY_TOO_LARGE', { detail })
  }
  if (valueBytes <= VALUE_BYTES_MAX) return undefined
  const detail = `the value has ${valueBytes} bytes; the limit is ${VALUE_BYTES_MAX}`
  return new CordilleraError('VALUE_TOO_LARGE', { detail })
}

export function refuseBatch(operations: number, bytes: number, limits: BatchLimits): CordilleraError | undefined {
  const { operationsMax, bytesMax } = limits
  if (operations <= operationsMax && bytes <= bytesMax) return undefined
  const name = bytes > bytesMax ? 'bytesMax' : 'operationsMax'
  const limit = `${limits[name]} ${bytes > bytesMax ? 'bytes of keys and values' : 'operations'}`
  // The early checks use the limits of a node without peers, wherever they run.
  const inCluster = limits[name] > BATCH_LIMITS[name] ? `, or ${BATCH_LIMITS[name]} in a cluster` : ''
  const detail = `a batch or transaction can have at most ${limit}${inCluster}; divide it into smaller ones`
  return new CordilleraError('BATCH_TOO_LARGE', { detail })
}

/** True if a leader refused a lock step because a replica has no memory for its intents. */
export function lacksMemory(error: unknown): error is CordilleraError {
  return error instanceof CordilleraError && error.code === 'OVERLOADED' && error.details?.limitBytes !== undefined
}

/** Replaces a refusal for lack of memory if the batch would not even fit on idle nodes. */
export function refuseForMemory(error: unknown, mutations: readonly Mutation[]): CordilleraError | undefined {
  if (!lacksMemory(error)) return undefined
  const limitBytes = Number(error.details?.limitBytes)
  const secondaryKeys = mutations.map(({ key }) => key)
  const transaction = { nodeId: 0, incarnation: 0, sequence: 0 }
  const primaryKey = secondaryKeys[0]!
  const bytes = memoryOfStep({ step: 'lock', transaction, begunAfter: 0, primaryKey, mutations, secondaryKeys })
  if (bytes <= limitBytes) return undefined
  const detail = `the batch needs ${bytes} bytes of memory, but a node has only ${limitBytes} for transactions. Divide it into smaller ones, or give the nodes more memory`
  return new CordilleraError('BATCH_TOO_LARGE', { detail, details: { limitBytes } })
}

export function routerClosed(): CordilleraError {
  return new CordilleraError('CLOSED', { detail: 'the node is shutting down; ask another one' })
}

export function diskFull({ leader, shortage }: RefusedReply, { rangeId, descriptor }: BatchRoute): CordilleraError {
  const isAlone = descriptor?.replicas.length === 1
  const subject = isAlone ? 'the disk is' : `too many disks of range ${rangeId} are`
  const refused = `${subject} nearly full; nothing was written`
  if (shortage === undefined) {
    const next = isAlone ? MAKE_ROOM : `${MAKE_ROOM} on the nodes that cordillera doctor names`
    return new CordilleraError('DISK_FULL', { detail: `${refused}. ${next}`, details: { rangeId } })
  }
  const { freeBytes, neededBytes, reserveBytes, isEmbedded } = shortage
  const owner = isAlone ? 'It' : `Node ${leader}`
  const figures = `${owner} has ${mebibytes(freeBytes)} free, and needs ${mebibytes(neededBytes)}`
  const option = isEmbedded ? 'the option "diskReserveMiB"' : '--disk-reserve-mib'
  const otherwise = reserveBytes === 0 ? '' : `, or lower ${option} (now ${mebibytes(reserveBytes)})`
  const detail = `${refused}. ${figures}. Free some space${otherwise}`
  return new CordilleraError('DISK_FULL', { detail, details: { rangeId, node: leader, freeBytes, neededBytes } })
}

/** A follower that names an unreachable leader is not the one to blame. */
export function describeFailure(outcome: RequestOutcome, node: NodeId, rangeSender: RangeSender): string {
  if (outcome.kind !== 'refused') return `node ${node}: ${outcome.kind}`
  const { reason, leader } = outcome
  const isOutOfReach =
    reason === 'not-leader' && leader !== 0 && leader !== rangeSender.self && !rangeSender.isUp(leader)
  return isOutOfReach ? `node ${leader}: leads, but is not reachable from here` : `node ${node}: ${reason}`
}

export function timedOut(batch: AnyBatch): CordilleraError {
  const isUnknown = batch.kind === 'write' && (batch.state === 'in-flight' || batch.mayBeProposed)
  return isUnknown ? unknownOutcome(batch) : unavailable(batch.route)
}

function unavailable(route: BatchRoute): CordilleraError {
  const { rangeId, descriptor, lastError } = route
  if (descriptor === undefined) {
    return new CordilleraError('UNAVAILABLE', { detail: 'the range of the key was not found in time' })
  }
  if (lastError.endsWith(': no-timestamps')) {
    const detail = 'the system range (range 1) cannot be reached; nothing was written. See cordillera range explain 1'
    return new CordilleraError('UNAVAILABLE', { detail, details: { rangeId } })
  }
  const last = lastError === '' ? '' : ` (last error: ${lastError})`
  const detail = `range ${rangeId} did not answer in time${last}; nothing was written`
  return new CordilleraError('UNAVAILABLE', { detail, details: { rangeId } })
}

function unknownOutcome({ route, node: latest, proposedTo }: AnyBatch): CordilleraError {
  const node = proposedTo || latest
  const detail = `node ${node} got the write for range ${route.rangeId} but did not answer; repeat it only if it has an idempotency key or a condition`
  return new CordilleraError('OUTCOME_UNKNOWN', { detail, details: { rangeId: route.rangeId, node } })
}

export function outcomeError(outcome: OutcomeCode, batch: AnyBatch): CordilleraError {
  const { route, mayBeProposed } = batch
  const { rangeId } = route
  const kind = outcomeKind(outcome)
  assert(kind !== 'written', 'only a failed write has an error')
  switch (kind) {
    case 'mismatch': {
      const position = positionOfMismatch(outcome)
      if (position !== undefined) return new CordilleraError('VERSION_MISMATCH', { details: { position } })
      const version = Math.abs(outcome)
      const detail = version === 0 ? 'the key does not exist' : `the newest version of the key is ${version}`
      return new CordilleraError('VERSION_MISMATCH', { detail, details: { version } })
    }
    case 'locked':
      return new CordilleraError('CONFLICT', {
        detail: 'another transaction has locked the key',
        details: outcome === OUTCOME_RESERVED ? { locked: true, reserved: true } : { locked: true },
      })
    case 'expiring':
      return new CordilleraError('CONFLICT', {
        detail: 'a condition depends on a value that expires',
        details: { expiresAt: expiryOfOutcome(outcome) },
      })
    case 'aborted':
      return conflict('the transaction was aborted; nothing was written')
    case 'unreadable': {
      const detail = `the stored value is damaged, so its version is unknown; nothing was written. Try again. If it stays, see docs/damaged-data.md`
      return new CordilleraError('STATE_DAMAGED', { detail, details: { rangeId } })
    }
    case 'too-late':
      return new CordilleraError('LOCK_LOST')
    case 'not-an-integer':
      return failedAddition(kind, { position: positionOfNotAnInteger(outcome) })
    case 'out-of-bounds':
      return failedAddition(kind, { position: positionOfOutOfBounds(outcome) })
    case 'too-large':
      return new CordilleraError('VALUE_TOO_LARGE', {
        detail: `only a value of up to ${MODIFIED_BYTES_MAX} bytes can be touched; put a larger one again`,
      })
    case 'reused':
      return new CordilleraError('IDEMPOTENCY_KEY_REUSED')
    case 'forgotten':
      if (!mayBeProposed) {
        return conflict('the range no longer knows this session; nothing was written')
      }
      return unknownOutcome(batch)
    case 'table-full': {
      const detail = `range ${rangeId} holds too many unfinished transactions; nothing was written. Try again later`
      return new CordilleraError('OVERLOADED', { detail, details: { rangeId } })
    }
    case 'expired': {
      const { message: detail, details } = unknownOutcome(batch)
      return new CordilleraError('OUTCOME_UNKNOWN', { detail, details: { ...details, expired: true } })
    }
    default:
      return assertNever(kind)
  }
}

/** The keys of a transaction step are no longer in one range. */
export function scattered(): CordilleraError {
  return new CordilleraError('CONFLICT', { detail: 'the range was split', details: { scattered: true } })
}

/** Fails the operations that a final refusal applies to, and returns their number. */
export function failRefused(batch: AnyBatch, refusal: RefusedReply, clock: Clock): number {
  if (refusal.reason === 'snapshot-expired') return batch.fail(snapshotExpired(), () => true)
  if (refusal.reason === 'unauthenticated' || refusal.reason === 'failed')
    return batch.fail(denied(refusal, batch), () => true)
  if (refusal.reason === 'forbidden' || refusal.reason === 'memory-full' || refusal.reason === 'value-too-large') {
    const rows = new Set(refusal.denied)
    return batch.fail(denied(refusal, batch), (row) => rows.has(row))
  }
  if (refusal.reason === 'disk-full') {
    batch.route.full = { untilMs: clock.now() + DISK_FULL_MS, refusal }
    return batch.kind === 'write' ? batch.failValues(diskFull(refusal, batch.route)) : 0
  }
  const error = refusal.reason === 'internal' ? denied(refusal, batch) : unreadable(refusal, batch)
  // A replica reports damage or a bug only for the first key of a read. The others may be fine.
  return batch.fail(error, (row) => row === 0 || batch.kind !== 'read')
}

function unreadable({ reason }: RefusedReply, { route, node }: AnyBatch): CordilleraError {
  const { rangeId } = route
  const details = { rangeId, node }
  if (reason === 'damaged') {
    const detail = `data of range ${rangeId} is damaged on node ${node}, and there is no other replica. Try again, and then restart with "verifyTables", which may correct it. If it stays, see docs/damaged-data.md`
    return new CordilleraError('STATE_DAMAGED', { detail, details })
  }
  const detail = `node ${node} cannot read its disk right now; it may have no file descriptors left. Try again later`
  return new CordilleraError('UNAVAILABLE', { detail, details })
}

/** An earlier attempt of a write may have arrived while it was still allowed. */
function denied({ reason, limitBytes }: RefusedReply, batch: AnyBatch): CordilleraError {
  const { kind, route, node, mayBeProposed } = batch
  if (reason === 'memory-full') {
    const detail = `a node of range ${route.rangeId} has no memory for more unfinished transactions; nothing was written. Try again later, or use smaller batches`
    return new CordilleraError('OVERLOADED', { detail, details: { rangeId: route.rangeId, limitBytes } })
  }
  if (mayBeProposed) return unknownOutcome(batch)
  if (reason === 'value-too-large') {
    const detail = `node ${node} has memory for values of up to ${limitBytes} bytes; split the value, or give the nodes more memory`
    return new CordilleraError('VALUE_TOO_LARGE', { detail, details: { limitBytes } })
  }
  if (reason === 'internal') {
    const detail = `the request has met a bug on node ${node}; nothing was written. Look for internal-error in that node's log`
    return new CordilleraError('INTERNAL', { detail, details: { rangeId: route.rangeId, node } })
  }
  if (reason === 'failed') {
    const detail = `a bug has stopped range ${route.rangeId} on node ${node}. Keep the data directory, and see REPLICA_FAILED in deploy/runbook.md`
    return new CordilleraError('INTERNAL', { detail, details: { rangeId: route.rangeId, node } })
  }
  if (reason === 'unauthenticated') return new CordilleraError('UNAUTHENTICATED')
  const detail = `the user's roles do not cover every key of this ${kind}; see cordillera role ls`
  return new CordilleraError('PERMISSION_DENIED', { detail })
}

function snapshotExpired(): CordilleraError {
  return new CordilleraError('SNAPSHOT_EXPIRED', { detail: 'the snapshot has expired; start again' })
}
