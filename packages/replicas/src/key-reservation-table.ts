import { type Clock, type Key, type NodeId, Protocol, type RangeId, RESERVATION_MS_MAX } from '@cordillera/base'
import {
  blockProtocol,
  type Command,
  clipSpans,
  type DedupSessionId,
  decodeWriteBlock,
  holdsReservationStep,
  isAdd,
  isModify,
  isShared,
  type KeySpan,
  type Mutation,
  mayRunAgain,
  mayShareKey,
  OUTCOME_ABORTED,
  OUTCOME_LOCKED,
  OUTCOME_RESERVED,
  type OutcomeCode,
  spanAt,
  type TransactionStep,
  type TransactionTable,
  type WriteBlock,
  WriteBlockBuilder,
} from '@cordillera/ranges'
import type { WriteRequest } from '@cordillera/rpc'
import { CounterQueues, type WantedCounters, withCounters } from './counter-queues.js'
import type { ReplyTo } from './pending-proposals.js'

/**
 * A waiter that has not asked again for this long loses its position. Waiters ask every few
 * milliseconds, but a dead one blocks its queue for this long.
 */
const SILENCE_MS = 500
/**
 * A write that has waited this long ignores all reservations. It outlasts one reservation, and
 * leaves half of HTTP's default timeout of 5 s.
 */
const WRITE_WAIT_MS_MAX = RESERVATION_MS_MAX + 500
/**
 * Reservations are searched one by one, so there must be few. A transaction can go on without one.
 */
const RESERVATIONS_MAX = 256
/**
 * One reservation with long keys can take 2 MiB, so the number of reservations alone would allow
 * too much.
 */
const RESERVATION_BYTES_MAX = 8 << 20
/**
 * One node or client gets at most this fraction of the two limits above. So it cannot keep the
 * others from reserving.
 */
const NODE_FRACTION = 1 / 4
/** A node or client cannot fill the queue for a key. */
const OVERLAPPING_PER_NODE_MAX = 2
/** An estimate of a span's objects, so that tiny spans count too. */
const SPAN_OVERHEAD_BYTES = 100
/** Bounds the memory of the queue. Further writes ignore reservations instead of failing. */
const WRITERS_MAX = 4_096
/** The outcome of a step that succeeds without a log entry. It is no real version. */
const DONE: OutcomeCode = 1

/** A reservation, either waiting or held. */
interface Reservation {
  readonly id: string
  readonly nodeId: NodeId
  readonly rangeId: RangeId
  readonly spans: readonly KeySpan[]
  readonly bytes: number
  /** The order of arrival among reservations and writers. */
  readonly position: number
  isHeld: boolean
  untilMs: number
}

interface WriterPlace {
  readonly position: number
  readonly sinceMs: number
  /** False until it has asked again. Many never do, so reservations do not wait for those. */
  readonly isPolling: boolean
  /**
   * The counters on which it has been blocked. Later writes of those keys wait for it. It keeps them
   * all, because it needs them at the same time.
   */
  readonly counters?: WantedCounters | undefined
  /** Only for a lock step: its transaction, within the sender's session. */
  readonly transaction?: string | undefined
}

/** A lock step, or the other writes of one block, that was turned away or blocked on a counter. */
interface BlockedWriter extends WriterPlace {
  readonly rangeId: RangeId
  /** The first key that was in the way. */
  readonly key: Key
  readonly untilMs: number
}

export interface ReservedRange {
  readonly epochVersion: number
  readonly transactions: Pick<TransactionTable, 'intentsOf'>
  readonly hasUnproposedWrites: boolean
}

/**
 * Lets a transaction that keeps losing conflicts commit, by keeping other writers off its keys.
 *
 * Reservations and blocked writes poll, and are served in order of arrival. So are the writes that
 * intents block on a counter, which a stream of additions would otherwise starve. All of this lives
 * in the memory of the leader's store. It only decides when a write is proposed, never what it does,
 * so it may be lost at any time. See `ranges/decisions/0003-transactions.md`.
 */
export class KeyReservationTable {
  readonly #clock: Pick<Clock, 'now'>
  /** In order of arrival. */
  #reservations: Reservation[] = []
  /** In order of their latest request. */
  readonly #writers = new Map<string, BlockedWriter>()
  #lastPosition = 0

  constructor(clock: Pick<Clock, 'now'>) {
    this.#clock = clock
  }

  /** Call as a write arrives, so that it has a position if intents block it later. */
  nextPosition(): number {
    return ++this.#lastPosition
  }

  /** False if the request can bypass {@link filter}. */
  mayConcern({ rangeId, block }: WriteRequest): boolean {
    if (this.#reservations.length === 0 && this.#writers.size === 0) return holdsReservationStep(block)
    this.#expire()
    for (const reservation of this.#reservations) if (reservation.rangeId === rangeId) return true
    // A writer that passes unseen would leave its position occupied.
    for (const writer of this.#writers.values()) if (writer.isPolling && writer.rangeId === rangeId) return true
    return holdsReservationStep(block)
  }

  /** Answers reservation steps and blocked writes, and passes the other commands to `write`. */
  filter(
    range: ReservedRange,
    request: WriteRequest,
    reply: ReplyTo,
    write: (request: WriteRequest, reply: ReplyTo) => void,
  ): void {
    const block = decodeWriteBlock(request.block)
    // Applying a block of another epoch refuses it, which corrects the router.
    const answers = block.epochVersion === range.epochVersion ? this.#answer(range, request, block) : []
    const rest = block.commands.filter((_, row) => answers[row] === undefined)
    const replyWith = (outcomes: readonly OutcomeCode[]): void => {
      let next = 0
      const all = block.commands.map((_, row) => answers[row] ?? outcomes[next++]!)
      for (const [row, { sequence }] of this.#writers.size > 0 ? block.commands.entries() : [])
        if (all[row] !== OUTCOME_LOCKED && all[row] !== OUTCOME_RESERVED)
          this.#writers.delete(idOf(block.session, sequence))
      reply({ kind: 'written', outcomes: all })
    }
    const onAnswer: ReplyTo = (answer) => (answer.kind === 'written' ? replyWith(answer.outcomes) : reply(answer))
    if (rest.length === block.count) write(request, onAnswer)
    else if (rest.length === 0) replyWith([])
    else write({ ...request, count: rest.length, block: encode(block, rest, blockProtocol(request.block)) }, onAnswer)
  }

  /**
   * Queues the writes that intents have blocked on a counter. Returns their outcomes, in which
   * shared additions count as a reservation, because luck cannot beat them either.
   */
  onLocked(
    { transactions }: Pick<ReservedRange, 'transactions'>,
    request: WriteRequest,
    outcomes: readonly OutcomeCode[],
    position: number,
  ): OutcomeCode[] {
    const { session, commands } = decodeWriteBlock(request.block)
    const nowMs = this.#clock.now()
    let isFirst = true
    return commands.map((command, row) => {
      const outcome = outcomes[row]!
      if (outcome !== OUTCOME_LOCKED) return outcome
      const isLock = isLockStep(command)
      const hasPlace = (isLock || isFirst) && this.#writers.size < WRITERS_MAX
      isFirst &&= isLock
      const written = writtenBy(command)
      const isSharedKey = ({ key }: Mutation): boolean => isShared(transactions.intentsOf(key)[0]?.mutation)
      const blocked = written.filter(
        (one) => isSharedKey(one) || (isAdd(one) && transactions.intentsOf(one.key).length > 0),
      )
      if (blocked.length === 0) return outcome
      const { key } = blocked[0]!
      const runsAgain = mayRunAgain(written)
      if (hasPlace && !runsAgain) {
        const id = idOf(session, command.sequence)
        const place = this.#takePlace(session, command, nowMs, position)
        const mayShare = (one: Mutation): boolean =>
          sharesKeys(request) && mayShareKey(transactions.intentsOf(one.key), one)
        const counters = withCounters(place.counters, blocked, mayShare)
        this.#writers.set(id, { ...place, counters, rangeId: request.rangeId, key, untilMs: nowMs + SILENCE_MS })
      }
      // A lock step must know that intents are in its way, because it may be in a deadlock.
      return blocked.some(isSharedKey) && (runsAgain || !isLock) ? OUTCOME_RESERVED : outcome
    })
  }

  /** Returns undefined for each command that goes to the log. */
  #answer(range: ReservedRange, request: WriteRequest, { session, commands }: WriteBlock): (OutcomeCode | undefined)[] {
    const { rangeId } = request
    this.#removeAborted(session, commands)
    const queues = new CounterQueues(
      this.#writers.values().filter((writer) => writer.isPolling && writer.rangeId === rangeId),
    )
    const nowMs = this.#clock.now()
    // A router repeats only the blocked commands, so the first of them identifies the retry.
    const first = commands.find((command) => !isLockStep(command))
    const ofBlock = this.#takePlace(session, first, nowMs)
    let isWaiting = false
    let { hasUnproposedWrites } = range
    return commands.map((command) => {
      const step = command.kind === 'transaction' ? command.step : undefined
      const id = step !== undefined && 'ticket' in step ? idOf(session, step.ticket) : undefined
      const own =
        id === undefined
          ? undefined
          : this.#reservations.find((reservation) => reservation.id === id && reservation.rangeId === rangeId)
      if (step?.step === 'release') {
        if (own) this.#remove(own)
        return DONE
      }
      if (step?.step === 'reserve') {
        const reservation = own ?? this.#tryAdd(session, rangeId, step)
        if (typeof reservation === 'number') return reservation
        // A router waits longer in a queue, which always moves, than for intents.
        if (!this.#tryHold(reservation, step.holdMs)) return OUTCOME_RESERVED
        if (reservation.spans.some(({ start }) => range.transactions.intentsOf(start).length > 0)) return OUTCOME_LOCKED
        // Writes without a timestamp could land above the holder's snapshot. So follow them.
        return hasUnproposedWrites ? undefined : DONE
      }
      const isHolder = own?.isHeld === true
      // A coordinator repeats each lock step by itself, in whichever block is next.
      const isLock = step?.step === 'lock'
      const place = isLock ? this.#takePlace(session, command, nowMs) : ofBlock
      // Without a position, a write could wait forever.
      const mayWait = nowMs - place.sinceMs < WRITE_WAIT_MS_MAX && this.#writers.size < WRITERS_MAX
      const written = mayWait && !isHolder ? writtenBy(command) : []
      const mayShare = (mutation: Mutation): boolean => sharesKeys(request) && mayShareKey([], mutation)
      const isBehind = (mutation: Mutation): boolean =>
        queues.isBehind(mutation.key, mayShare(mutation), place.position)
      const key = this.#findReserved(rangeId, written, place.position) ?? written.find(isBehind)?.key
      const untilMs = nowMs + SILENCE_MS
      if (key === undefined) {
        // On a counter, it keeps its place until the answer, because intents may block it again.
        const kept = place.isPolling ? (place.counters?.keys().next().value ?? written.find(isAdd)?.key) : undefined
        if (kept !== undefined && (isLock || command === first))
          this.#writers.set(idOf(session, command.sequence), { rangeId, key: kept, untilMs, ...place })
        if (isHolder && step?.step === 'group') this.#remove(own)
        hasUnproposedWrites = true
        return undefined
      }
      if (isLock || !isWaiting) {
        // An exclusive intent does not show that its key is a counter, but the queue does.
        const queued = written.filter((mutation) => queues.has(mutation.key) && !mayShare(mutation))
        const counters = withCounters(place.counters, queued, mayShare)
        this.#writers.set(idOf(session, command.sequence), { rangeId, key, untilMs, ...place, counters })
      }
      isWaiting ||= !isLock
      return OUTCOME_RESERVED
    })
  }

  /** Takes a writer out of the queue, and returns its place. A new one gets the last place. */
  #takePlace(
    session: DedupSessionId,
    command: Command | undefined,
    nowMs: number,
    position = this.nextPosition(),
  ): WriterPlace {
    const id = idOf(session, command?.sequence ?? 0)
    const step = command?.kind === 'transaction' ? command.step : undefined
    const transaction = step?.step === 'lock' ? idOf(session, step.transaction.sequence) : undefined
    const waited = this.#writers.get(id)
    if (waited === undefined) return { position, sinceMs: nowMs, isPolling: false, transaction }
    this.#writers.delete(id)
    return {
      position: waited.position,
      sinceMs: waited.sinceMs,
      isPolling: true,
      counters: waited.counters,
      transaction,
    }
  }

  /** A coordinator that gives up stops polling, so its lock steps must not hold up their queues. */
  #removeAborted(session: DedupSessionId, commands: readonly Command[]): void {
    const aborted = new Set<string | undefined>()
    for (const command of commands) {
      const step = command.kind === 'transaction' ? command.step : undefined
      if (step?.step === 'abort' || (step?.step === 'resolve' && step.version === 0))
        aborted.add(idOf(session, step.transaction.sequence))
    }
    if (aborted.size === 0) return
    for (const [id, { transaction }] of this.#writers) if (aborted.has(transaction)) this.#writers.delete(id)
  }

  /** Returns a written key that is held, or requested from an earlier position. */
  #findReserved(rangeId: RangeId, written: readonly Mutation[], position: number): Key | undefined {
    for (const reservation of this.#reservations) {
      if (reservation.rangeId !== rangeId || (!reservation.isHeld && reservation.position > position)) continue
      for (const { key } of written) if (spanAt(reservation.spans, key) !== undefined) return key
    }
    return undefined
  }

  /** Returns OUTCOME_LOCKED if the session should ask again, or OUTCOME_ABORTED without room. */
  #tryAdd(
    session: DedupSessionId,
    rangeId: RangeId,
    step: Extract<TransactionStep, { step: 'reserve' }>,
  ): Reservation | OutcomeCode {
    const { nodeId } = session
    const { spans, ticket } = step
    const bytes = spans.reduce((sum, { start, end }) => sum + SPAN_OVERHEAD_BYTES + start.length + end.length, 0)
    const ofNode = this.#reservations.filter((reservation) => reservation.nodeId === nodeId)
    if (!hasRoom(this.#reservations, bytes, 1) || !hasRoom(ofNode, bytes, NODE_FRACTION)) return OUTCOME_ABORTED
    if (ofNode.filter((reservation) => overlap(reservation.spans, spans)).length >= OVERLAPPING_PER_NODE_MAX)
      return OUTCOME_LOCKED
    const position = this.nextPosition()
    const reservation = {
      id: idOf(session, ticket),
      nodeId,
      rangeId,
      spans,
      bytes,
      position,
      isHeld: false,
      untilMs: 0,
    }
    this.#reservations.push(reservation)
    return reservation
  }

  /** Asking again never prolongs a held reservation. */
  #tryHold(reservation: Reservation, holdMs: number): boolean {
    if (reservation.isHeld) return true
    const { spans, position } = reservation
    reservation.isHeld =
      !this.#reservations.some((other) => other.position < position && overlap(other.spans, spans)) &&
      !this.#hasWriterAhead(reservation)
    reservation.untilMs = this.#clock.now() + (reservation.isHeld ? Math.min(holdMs, RESERVATION_MS_MAX) : SILENCE_MS)
    return reservation.isHeld
  }

  #hasWriterAhead({ spans, position }: Reservation): boolean {
    for (const writer of this.#writers.values()) {
      if (writer.isPolling && writer.position < position && spanAt(spans, writer.key) !== undefined) return true
    }
    return false
  }

  #remove(reservation: Reservation): void {
    this.#reservations = this.#reservations.filter((other) => other !== reservation)
  }

  #expire(): void {
    const nowMs = this.#clock.now()
    this.#reservations = this.#reservations.filter(({ untilMs }) => untilMs > nowMs)
    for (const [id, { untilMs }] of this.#writers) {
      if (untilMs > nowMs) return
      this.#writers.delete(id)
    }
  }
}

/** A write of one key needs it alone, like a delete. */
function writtenBy(command: Command): readonly Mutation[] {
  if (command.kind !== 'transaction' || isModify(command.step)) return [{ kind: 'delete', key: command.key }]
  return 'mutations' in command.step ? command.step.mutations : []
}

function isLockStep(command: Command): boolean {
  return command.kind === 'transaction' && command.step.step === 'lock'
}

function sharesKeys({ block }: WriteRequest): boolean {
  return blockProtocol(block) >= Protocol.sharedAdditions
}

function idOf({ nodeId, incarnation }: DedupSessionId, number: number): string {
  return `${nodeId}.${incarnation}.${number}`
}

function overlap(a: readonly KeySpan[], b: readonly KeySpan[]): boolean {
  return a.some((span) => clipSpans(b, span).length > 0)
}

function hasRoom(reservations: readonly Reservation[], bytes: number, fraction: number): boolean {
  const total = reservations.reduce((sum, reservation) => sum + reservation.bytes, bytes)
  return reservations.length < RESERVATIONS_MAX * fraction && total <= RESERVATION_BYTES_MAX * fraction
}

function encode(header: WriteBlock, commands: readonly Command[], protocol: number): Uint8Array {
  const builder = new WriteBlockBuilder(header.epochVersion, header.session, undefined, protocol)
  for (const command of commands) {
    const { sequence, key, guard } = command
    if (command.kind === 'put') builder.put(sequence, key, command.value, guard)
    else if (command.kind === 'delete') builder.delete(sequence, key, guard)
    else builder.transact(sequence, key, command.step, guard)
  }
  return builder.take(header.lowestOutstanding, header.sentAfter)
}
