import { type Clock, CordilleraError, isClientId, type NodeId, type Version } from '@cordillera/base'
import {
  checkWriteBlock,
  keysOfStep,
  type Session,
  SYSTEM_RANGE_ID,
  SYSTEM_SPAN,
  type TransactionStep,
} from '@cordillera/ranges'
import type { Replicas } from '@cordillera/replicas'
import { defaultRouterLimits, type Router } from '@cordillera/router'
import type { Calls, ClientHandlers, RangeReply, RangeRequest, TimestampsRequest, WriteRequest } from '@cordillera/rpc'
import type { Snapshots } from '@cordillera/timestamps'
import type { NodeAddress } from '../joining/join-messages.js'
import { ADDRESSES, type LedRange, NEW_TIMESTAMP, RANGES, RANGES_MAX } from './client-messages.js'

/**
 * Serves clients that speak to this node themselves, as if it asked its own replicas for them, and holds them to what a client may
 * say: whatever reaches a replica from here is something that an honest router could have sent.
 *
 * - Writes are those of a client's session, and go to ranges of keyspaces: the system range is the nodes' own. So are the transactions
 *   that they are parts of: a router takes part in none but its own, and what others leave behind is for the leaders of ranges to end.
 * - A timestamp to read at was given out: a range gives no write a version below one that was read at, and would stop for ever at
 *   one from the future.
 * - Of the oracle a client asks in its own name, and for no vote.
 *
 * What breaks this is `CORRUPT`, and ends the connection.
 */
export interface ClientRequestsDeps {
  readonly replicas: Pick<Replicas, 'execute'>
  readonly router: Pick<Router, 'descriptors' | 'leaderOf'>
  readonly snapshots: Pick<Snapshots, 'open' | 'close'>
  readonly calls: Calls
  readonly clock: Clock
  places(): readonly NodeAddress[]
}

type Reply = (reply: RangeReply) => void

/** Snapshots that a client opens in one turn. */
const TIMESTAMPS_MAX = 65_536
/** Commands of a write, and keys of a read: as many as a client's router sends at once. */
const OPERATIONS_MAX = defaultRouterLimits.requestOperationsMax
/** Of a page. */
const SCAN_BYTES_MAX = 16 * 1024 * 1024
const TIMESTAMP_MS = 5_000
const EXPIRED: RangeReply = { kind: 'refused', reason: 'snapshot-expired', leader: 0, descriptors: [] }
const NOT_READY: RangeReply = { ...EXPIRED, reason: 'not-ready' }

export class ClientRequests implements ClientHandlers {
  readonly onAsk: Calls['onAsk']
  readonly #deps: ClientRequestsDeps

  constructor(deps: ClientRequestsDeps) {
    this.#deps = deps
    const { calls, places } = deps
    this.onAsk = calls.onAsk
    calls.handle(NEW_TIMESTAMP, () => this.#newTimestamp())
    calls.handle(ADDRESSES, places)
    calls.handle(RANGES, (key) => this.#rangesFrom(key))
  }

  onRangeRequest(client: NodeId, request: RangeRequest, reply: Reply): void {
    const { replicas } = this.#deps
    if (request.kind === 'timestamps') {
      replicas.execute(inNameOf(client, request), reply)
      return
    }
    if (request.rangeId === SYSTEM_RANGE_ID) throw refused('clients may not use the system range')
    if (request.kind === 'index') throw refused('followers ask for indexes')
    if (request.kind === 'read' && request.keys.length > OPERATIONS_MAX) throw refused('a read of too many keys')
    if (request.kind === 'scan' && request.bytesMax > SCAN_BYTES_MAX) throw refused('a page that is too large')
    if (request.kind === 'write') {
      checkWrite(request)
      replicas.execute(request, reply)
    } else if (request.at === 0) replicas.execute(request, reply)
    else this.#atSnapshot(request.at, reply, (done) => replicas.execute(request, done))
  }

  /** The snapshot is open here for as long as it is read: what this node does not know yet, the oracle does. */
  #atSnapshot(at: Version, reply: Reply, read: (done: Reply) => void): void {
    const { snapshots, clock } = this.#deps
    snapshots.open(at, clock.now() + TIMESTAMP_MS, (error) => {
      if (error !== undefined) {
        reply(error.code === 'BAD_REQUEST' ? EXPIRED : NOT_READY)
        return
      }
      read((answer) => {
        snapshots.close(at, false)
        reply(answer)
      })
    })
  }

  #newTimestamp(): Promise<Version> {
    const { snapshots, clock } = this.#deps
    return new Promise((resolve, reject) => {
      snapshots.open(0, clock.now() + TIMESTAMP_MS, (error, at) => {
        if (error !== undefined) {
          reject(error)
          return
        }
        snapshots.close(at, false)
        resolve(at)
      })
    })
  }

  #rangesFrom(key: string): LedRange[] {
    const { router } = this.#deps
    const found: LedRange[] = []
    for (const descriptor of router.descriptors()) {
      if (descriptor.end !== null && descriptor.end <= key) continue
      found.push({ descriptor, leader: router.leaderOf(descriptor.rangeId) })
      if (found.length === RANGES_MAX) break
    }
    return found
  }
}

function checkWrite({ block, count, piggyback }: WriteRequest): void {
  if (piggyback !== undefined) throw refused('a write with a timestamp')
  const steps: TransactionStep[] = []
  const header = checkWriteBlock(block, steps)
  if (header.count !== count) throw refused('a write that counts its commands wrong')
  if (count === 0 || count > OPERATIONS_MAX) throw refused(`a write of ${count} commands`)
  if (!isClientId(header.session.nodeId)) throw refused("a write in a node's session")
  for (const step of steps) checkStep(step, header.session)
}

/** Whose transaction it is, and that none of its keys, which nodes may follow later, leads them to the system range. */
function checkStep(step: TransactionStep, { nodeId, incarnation }: Session): void {
  if ('transaction' in step) {
    const { transaction } = step
    const isOwn = transaction.nodeId === nodeId && transaction.incarnation === incarnation
    if (!isOwn) throw refused("a step of another's transaction")
  }
  const named = step.step === 'lock' ? [step.primaryKey, ...step.secondaryKeys] : []
  for (const key of [...named, ...keysOfStep(step)]) {
    if (key < SYSTEM_SPAN.end) throw refused("a transaction over the system's keys")
  }
}

/** A client has no replica whose term could confirm the oracle. */
function inNameOf(client: NodeId, request: TimestampsRequest): TimestampsRequest {
  if (request.rangeId !== SYSTEM_RANGE_ID || request.count > TIMESTAMPS_MAX) throw refused('too many timestamps')
  return { ...request, nodeId: client, replicaId: 0, term: 0 }
}

function refused(detail: string): CordilleraError {
  return new CordilleraError('CORRUPT', { detail })
}
