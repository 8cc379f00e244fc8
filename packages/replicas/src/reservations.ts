import type { Clock, Key, NodeId, RangeId } from '@cordillera/base'
import {
  blockProtocol,
  type Command,
  clipSpans,
  decodeWriteBlock,
  holdsReservationStep,
  isModify,
  type KeySpan,
  OUTCOME_ABORTED,
  OUTCOME_LOCKED,
  OUTCOME_RESERVED,
  type OutcomeCode,
  RESERVATION_MS_MAX,
  type Session,
  spanAt,
  type TransactionStep,
  type TransactionTable,
  type WriteBlock,
  WriteBlockBuilder,
} from '@cordillera/ranges'
import type { WriteRequest } from '@cordillera/rpc'
import type { ReplyTo } from './proposals.js'

/**
 * A waiter that has not asked again for this long loses its place. Waiters ask every few
 * milliseconds, but a dead one blocks its line for this long.
 */
const SILENCE_MS = 500
/**
 * A write that has waited this long ignores all reservations. It outlasts one reservation, and
 * leaves half of HTTP's default timeout of 5 s.
 */
const WRITE_WAIT_MS_MAX = RESERVATION_MS_MAX + 500
/** Claims are searched one by one, so there must be few. A transaction can go on without one. */
const CLAIMS_MAX = 256
/** One claim with long keys can take 2 MiB, so the number of claims alone would allow too much. */
const CLAIM_BYTES_MAX = 8 << 20
/**
 * One node or client gets at most this fraction of the two limits above. So it cannot keep the
 * others from reserving.
 */
const NODE_FRACTION = 1 / 4
/** A node or client cannot fill the line for a key. */
const OVERLAPPING_PER_NODE_MAX = 2
/** An estimate of a span's objects, so that tiny spans count too. */
const SPAN_OVERHEAD_BYTES = 100
/** Bounds the memory of the line. Further writes ignore reservations instead of failing. */
const WRITERS_MAX = 4_096
/** The outcome of a step that succeeds without a log entry. It is no real version. */
const DONE: OutcomeCode = 1

/** A reservation, either waiting or held. */
interface Claim {
  readonly id: string
  readonly nodeId: NodeId
  readonly rangeId: RangeId
  readonly spans: readonly KeySpan[]
  readonly bytes: number
  /** The order of arrival among claims and writers. */
  readonly place: number
  isHeld: boolean
  untilMs: number
}

/** The writes of one block that a claim has turned away. */
interface Writer {
  readonly rangeId: RangeId
  /** The first key that was in the way. */
  readonly key: Key
  readonly place: number
  readonly sinceMs: number
  readonly untilMs: number
  /** False until it has asked again. Many never do, so claims do not wait for those. */
  readonly isPolling: boolean
}

export interface ReservedRange {
  readonly epochVersion: number
  readonly transactions: Pick<TransactionTable, 'intentsOf'>
  readonly hasUnproposedWrites: boolean
}

/**
 * Gives a transaction that keeps losing its turn, by keeping other writers off its keys.
 *
 * Claims and blocked writes poll, and are served in order of arrival. All of this lives in the
 * memory of the leader's store. It only decides when a write is proposed, never what it does, so it
 * may be lost at any time. See `ranges/decisions/0003-transactions.md`.
 */
export class Reservations {
  readonly #clock: Pick<Clock, 'now'>
  /** In order of arrival. */
  #claims: Claim[] = []
  /** In order of their latest request. */
  readonly #writers = new Map<string, Writer>()
  #lastPlace = 0

  constructor(clock: Pick<Clock, 'now'>) {
    this.#clock = clock
  }

  /** False if the request can bypass {@link filter}. */
  mayConcern({ rangeId, block }: WriteRequest): boolean {
    if (this.#claims.length === 0 && this.#writers.size === 0) return holdsReservationStep(block)
    this.#expire()
    for (const claim of this.#claims) if (claim.rangeId === rangeId) return true
    // A writer that passes unseen would leave its place occupied.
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
    const answers = block.epochVersion === range.epochVersion ? this.#answer(range, request.rangeId, block) : []
    const rest = block.commands.filter((_, row) => answers[row] === undefined)
    const replyWith = (outcomes: readonly OutcomeCode[]): void => {
      let next = 0
      reply({ kind: 'written', outcomes: answers.map((answer) => answer ?? outcomes[next++]!) })
    }
    if (rest.length === block.count) write(request, reply)
    else if (rest.length === 0) replyWith([])
    else {
      const smaller = { ...request, count: rest.length, block: encode(block, rest, blockProtocol(request.block)) }
      write(smaller, (answer) => (answer.kind === 'written' ? replyWith(answer.outcomes) : reply(answer)))
    }
  }

  /** Returns undefined for each command that goes to the log. */
  #answer(range: ReservedRange, rangeId: RangeId, { session, commands }: WriteBlock): (OutcomeCode | undefined)[] {
    const nowMs = this.#clock.now()
    // A router repeats only the blocked commands, so the first of them identifies the retry.
    const writerId = idOf(session, commands[0]?.sequence ?? 0)
    const waited = this.#writers.get(writerId)
    this.#writers.delete(writerId)
    const { place, sinceMs } = waited ?? { place: ++this.#lastPlace, sinceMs: nowMs }
    // Without a place, a write could wait forever.
    const mayWait = nowMs - sinceMs < WRITE_WAIT_MS_MAX && this.#writers.size < WRITERS_MAX
    let isWaiting = false
    let { hasUnproposedWrites } = range
    return commands.map((command) => {
      const step = command.kind === 'transaction' ? command.step : undefined
      const id = step !== undefined && 'ticket' in step ? idOf(session, step.ticket) : undefined
      const own =
        id === undefined ? undefined : this.#claims.find((claim) => claim.id === id && claim.rangeId === rangeId)
      if (step?.step === 'release') {
        if (own) this.#remove(own)
        return DONE
      }
      if (step?.step === 'reserve') {
        const claim = own ?? this.#tryAdd(session, rangeId, step)
        if (typeof claim === 'number') return claim
        // A router waits longer in a line, which always moves, than for intents.
        if (!this.#tryHold(claim, step.holdMs)) return OUTCOME_RESERVED
        if (claim.spans.some(({ start }) => range.transactions.intentsOf(start).length > 0)) return OUTCOME_LOCKED
        // Writes without a timestamp could land above the holder's snapshot. So follow them.
        return hasUnproposedWrites ? undefined : DONE
      }
      const isHolder = own?.isHeld === true
      const key = mayWait && !isHolder ? this.#findReserved(rangeId, command, place) : undefined
      if (key === undefined) {
        if (isHolder && step?.step === 'group') this.#remove(own)
        hasUnproposedWrites = true
        return undefined
      }
      if (!isWaiting) {
        const writer = { rangeId, key, place, sinceMs, untilMs: nowMs + SILENCE_MS, isPolling: waited !== undefined }
        this.#writers.set(idOf(session, command.sequence), writer)
      }
      isWaiting = true
      return OUTCOME_RESERVED
    })
  }

  /** Returns a key of the command that is held, or claimed from an earlier place. */
  #findReserved(rangeId: RangeId, command: Command, place: number): Key | undefined {
    const written =
      command.kind !== 'transaction' || isModify(command.step)
        ? [command]
        : 'mutations' in command.step
          ? command.step.mutations
          : []
    for (const claim of this.#claims) {
      if (claim.rangeId !== rangeId || (!claim.isHeld && claim.place > place)) continue
      for (const { key } of written) if (spanAt(claim.spans, key) !== undefined) return key
    }
    return undefined
  }

  /** Returns OUTCOME_LOCKED if the session should ask again, or OUTCOME_ABORTED without room. */
  #tryAdd(
    session: Session,
    rangeId: RangeId,
    step: Extract<TransactionStep, { step: 'reserve' }>,
  ): Claim | OutcomeCode {
    const { nodeId } = session
    const { spans, ticket } = step
    const bytes = spans.reduce((sum, { start, end }) => sum + SPAN_OVERHEAD_BYTES + start.length + end.length, 0)
    const ofNode = this.#claims.filter((claim) => claim.nodeId === nodeId)
    if (!hasRoom(this.#claims, bytes, 1) || !hasRoom(ofNode, bytes, NODE_FRACTION)) return OUTCOME_ABORTED
    if (ofNode.filter((claim) => overlap(claim.spans, spans)).length >= OVERLAPPING_PER_NODE_MAX) return OUTCOME_LOCKED
    const place = ++this.#lastPlace
    const claim = { id: idOf(session, ticket), nodeId, rangeId, spans, bytes, place, isHeld: false, untilMs: 0 }
    this.#claims.push(claim)
    return claim
  }

  /** Asking again never prolongs a held claim. */
  #tryHold(claim: Claim, holdMs: number): boolean {
    if (claim.isHeld) return true
    const { spans, place } = claim
    claim.isHeld =
      !this.#claims.some((other) => other.place < place && overlap(other.spans, spans)) && !this.#hasWriterAhead(claim)
    claim.untilMs = this.#clock.now() + (claim.isHeld ? Math.min(holdMs, RESERVATION_MS_MAX) : SILENCE_MS)
    return claim.isHeld
  }

  #hasWriterAhead({ spans, place }: Claim): boolean {
    for (const writer of this.#writers.values()) {
      if (writer.isPolling && writer.place < place && spanAt(spans, writer.key) !== undefined) return true
    }
    return false
  }

  #remove(claim: Claim): void {
    this.#claims = this.#claims.filter((other) => other !== claim)
  }

  #expire(): void {
    const nowMs = this.#clock.now()
    this.#claims = this.#claims.filter(({ untilMs }) => untilMs > nowMs)
    for (const [id, { untilMs }] of this.#writers) {
      if (untilMs > nowMs) return
      this.#writers.delete(id)
    }
  }
}

function idOf({ nodeId, incarnation }: Session, number: number): string {
  return `${nodeId}.${incarnation}.${number}`
}

function overlap(a: readonly KeySpan[], b: readonly KeySpan[]): boolean {
  return a.some((span) => clipSpans(b, span).length > 0)
}

function hasRoom(claims: readonly Claim[], bytes: number, fraction: number): boolean {
  const total = claims.reduce((sum, claim) => sum + claim.bytes, bytes)
  return claims.length < CLAIMS_MAX * fraction && total <= CLAIM_BYTES_MAX * fraction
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
