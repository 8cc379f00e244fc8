import { Buffer } from 'node:buffer'
import {
  assert,
  type Clock,
  CordilleraError,
  type Incarnation,
  InvariantViolation,
  isClientId,
  type Logger,
  type NodeId,
  type OwnProtocol,
  type RangeId,
  type Release,
} from '@cordillera/base'
import type { AppendRequest, Message } from '@cordillera/raft-core'
import { SYSTEM_RANGE_ID } from '@cordillera/ranges'
import { SMALL_RECORD_BYTES, Stream, type StreamId, type WaitingRecord } from './backlog.js'
import type { ClientAccount } from './client-budget.js'
import { askCost, requestCost, waitingCost } from './client-costs.js'
import { writeAnswer, writeAsk, writeAskFailed } from './codec/ask-codec.js'
import { decodeBody, encodeBody } from './codec/call-body.js'
import { OutgoingFrames } from './codec/outgoing-frames.js'
import { Pieces } from './codec/pieces.js'
import { writeMessage } from './codec/raft-codec.js'
import { type ReplyShape, replyBytes, writeReply } from './codec/range-reply-codec.js'
import { requestBytes, writeRequest } from './codec/range-request-codec.js'
import { type RecordSink, readFrame } from './codec/read-frame.js'
import {
  CLIENT_BODY_ITEMS_MAX,
  CLIENT_FRAME_BYTES_MAX,
  FRAME_BYTES_MAX,
  FRAME_HEAD_BYTES,
  PROTOCOL_AT,
  RECORD_BYTES_MAX,
  RecordKind,
} from './codec/record.js'
import { writeSnapshotMessage } from './codec/snapshot-codec.js'
import { LinkProtocol } from './link-protocol.js'
import { Liveness, type LivenessLimits } from './liveness.js'
import type { PeerHandlers } from './peer-handlers.js'
import type { Boot, PeerHistory } from './peer-history.js'
import { PendingAsks } from './pending-asks.js'
import { type OnReply, PendingCalls } from './pending-calls.js'
import type { RangeReply, RangeRequest } from './range-call.js'
import { RoundTripMeter } from './round-trip-meter.js'
import type { SnapshotMessage } from './snapshot-message.js'

export interface PeerLinkLimits extends LivenessLimits {
  /** Outstanding range requests. */
  readonly callsMax: number
  readonly callBytesMax: number
  /** Outstanding typed calls. */
  readonly asksMax: number
  /**
   * Above this many unsent bytes, reads are refused. Large appends are refused at a quarter of
   * them. At twice as many, the link is dropped.
   */
  readonly waitingBytesMax: number
  /** Without an account, a read is refused while this many bytes wait in replies of about its size. */
  readonly replyBytesMax: number
}

export interface PeerLinkDeps {
  readonly clock: Clock
  readonly logger: Logger
  readonly handlers: PeerHandlers
  readonly limits: PeerLinkLimits
  /** The link has unsent records. Flush it within a few turns. */
  onDirty(link: PeerLink): void
  readonly protocol: OwnProtocol
  readonly own: { nodeId: NodeId; boot: Boot; readonly durableBatch: () => number }
  readonly history: Pick<PeerHistory, 'begin' | 'onDurable'>
  /** Set for clients. A link without an account is not charged. */
  readonly accountOf?: (client: NodeId) => ClientAccount | undefined
  /** Set for clients. Throws a coded error unless the client's login is valid. */
  readonly requireLogin?: (client: NodeId) => void
  /** Must drop the connection synchronously. */
  onBroken(link: PeerLink, reason: string): void
}

const REFUSED_OVERLOADED: RangeReply = { kind: 'refused', reason: 'overloaded', leader: 0, descriptors: [] }
/** Upper bound for the length prefix of a key. */
const KEY_OVERHEAD_BYTES = 4

/** A larger call is decoded only for a valid login. The call that logs in is smaller. */
const ANONYMOUS_BODY_BYTES_MAX = 1024
/** A node has many clients, so each keeps only a small buffer between frames. */
const CLIENT_WRITER_BYTES_MAX = 32 * 1024

/**
 * One connection to one incarnation of a peer. A link is never reused, so a late reply cannot reach
 * a later incarnation.
 *
 * It starts as `probing`, is `up` after the first pong, and ends as `closed`. If the peer has lost
 * durable state, the link is `refused`: it tells the peer, ignores all input, and times out.
 */
export class PeerLink implements RecordSink {
  readonly node: NodeId
  readonly incarnation: Incarnation
  readonly frames: OutgoingFrames
  readonly isClient: boolean
  readonly liveness: Liveness
  readonly meter = new RoundTripMeter()
  readonly #account: ClientAccount | undefined
  /** The bytes in {@link frames} that the account knows of. */
  #chargedBytes = 0
  #sentFrames = 0
  #stalledMs = 0
  readonly #protocol: LinkProtocol
  /** Frames that wait until this process has raised its protocol. */
  #held: Uint8Array[] | undefined
  readonly #calls: PendingCalls
  readonly #asks: PendingAsks
  readonly #pieces: Pieces
  readonly #deps: PeerLinkDeps
  #state: 'probing' | 'up' | 'refused' | 'closed' = 'probing'
  #isBootAccepted = false
  #isDirty = false
  /** The peer has left too many answers unread. The link is about to be dropped. */
  #isOverflowing = false
  #pingSequence = 0
  /** The sequence number of the ping that still needs a pong, or 0. */
  #pendingPong = 0
  #pingedAtMs = 0
  #servedCalls = 0
  #servedAsks = 0

  constructor(deps: PeerLinkDeps, node: NodeId, incarnation: Incarnation, send: (frame: Uint8Array) => boolean) {
    const { limits, clock } = deps
    this.#deps = deps
    this.node = node
    this.incarnation = incarnation
    this.isClient = isClientId(node)
    this.liveness = new Liveness(limits)
    this.#account = deps.accountOf?.(node)
    const writerBytesMax = this.isClient ? CLIENT_WRITER_BYTES_MAX : undefined
    this.frames = new OutgoingFrames({
      send,
      durableBatch: deps.own.durableBatch,
      now: () => clock.now(),
      roundTripMs: () => this.meter.leastEverMs,
      isDeaf: () => this.#account !== undefined && (this.#account.isPaused || this.#account.isInTheWay),
      writerBytesMax,
    })
    this.#pieces = new Pieces(this.isClient ? CLIENT_FRAME_BYTES_MAX : FRAME_BYTES_MAX)
    this.#calls = new PendingCalls(limits.callsMax, limits.callBytesMax)
    this.#asks = new PendingAsks(clock)
    this.#protocol = new LinkProtocol(deps.protocol, deps.own.nodeId, node)
    const { recoveredBatch, nonce } = deps.own.boot
    const { newest, name } = deps.protocol.release
    this.frames.out.u8(RecordKind.boot).varint(recoveredBatch).varint(nonce).varint(newest).text(name)
    this.#ping()
  }

  get isUp(): boolean {
    return this.#state === 'up'
  }

  get isClosed(): boolean {
    return this.#state === 'closed'
  }

  get ignoresInput(): boolean {
    return this.#state === 'closed' || this.#state === 'refused' || this.#isOverflowing
  }

  get isWritable(): boolean {
    return this.#state === 'up' && !this.frames.isBlocked
  }

  get isBackedUp(): boolean {
    return this.liveness.wasBackedUp || this.frames.hasBacklog
  }

  get peerRelease(): Release | undefined {
    return this.#protocol.peerRelease
  }

  /** Call this as soon as this process has raised its protocol. */
  updateProtocol(): void {
    this.frames.useProtocol(this.#protocol.written)
  }

  onFrame(frame: Uint8Array): void {
    if (this.ignoresInput) return
    this.liveness.on('frame')
    if (this.#held !== undefined) {
      this.#held.push(frame)
      return
    }
    try {
      const protocol = frame[PROTOCOL_AT] ?? 0
      const verdict = this.#protocol.onFrame(protocol)
      if (verdict === 'too-old') this.#deps.handlers.onFatal(this.#protocol.tooOld())
      else if (verdict === 'raise-first') this.#raiseAndRead(protocol, frame)
      else {
        this.updateProtocol()
        readFrame(frame, this)
      }
    } catch (error) {
      this.onHandlerError(error)
    }
  }

  /** Pongs are held too. So if the disk stalls, the link times out and frees the frames. */
  #raiseAndRead(protocol: number, first: Uint8Array): void {
    this.#held = [first]
    this.#deps.protocol.raise(protocol).then(
      () => {
        const held = this.#held ?? []
        this.#held = undefined
        for (const frame of held) this.onFrame(frame)
      },
      (error) => this.#deps.onBroken(this, `the protocol could not be raised: ${error}`),
    )
  }

  /** Returns false, and sends nothing, if the backlog has no room for an append. */
  sendRaft(rangeId: RangeId, message: Message): boolean {
    if (message.kind === 'append-request') return this.#sendAppend(rangeId, message)
    writeMessage(this.frames.out, rangeId, message)
    this.#endRecord(rangeId === SYSTEM_RANGE_ID && isReadRound(message))
    return true
  }

  #sendAppend(rangeId: RangeId, append: AppendRequest): boolean {
    const { frames } = this
    const stream = Stream.appends(rangeId)
    if (frames.hasBacklog) {
      const isWaiting = frames.isWaiting(stream)
      // An empty append only asks for a reply, and the waiting one will get a reply too.
      if (isWaiting && append.entries.length === 0) return true
      const isFull = frames.waitingBytes >= this.#deps.limits.waitingBytesMax / 4
      if (isFull && (isWaiting || entryBytesOf(append) > SMALL_RECORD_BYTES)) return false
    }
    const start = frames.out.length
    writeMessage(frames.out, rangeId, append)
    this.#endData(stream, start)
    return true
  }

  sendSnapshot(message: SnapshotMessage): void {
    const start = this.frames.out.length
    writeSnapshotMessage(this.frames.out, message)
    if (message.kind === 'snapshot-chunk') this.#endData(Stream.chunks(message.streamId), start)
    else this.#endRecord()
  }

  /** Returns false, and sends nothing, if too many requests are outstanding. */
  call(request: RangeRequest, onReply: OnReply): boolean {
    const items = request.kind === 'read' ? request.keys.length : 0
    assert(requestBytes(request) + items * KEY_OVERHEAD_BYTES <= RECORD_BYTES_MAX, 'a request fits in a frame')
    const id = this.#calls.tryAdd(request, onReply)
    if (id === undefined) return false
    const start = this.frames.out.length
    writeRequest(this.frames.out, id, request)
    if (request.kind === 'write') this.#endData(Stream.writes(request.rangeId), start)
    else if (items > 0 || request.kind === 'scan') this.#endData(Stream.reads(request.rangeId), start)
    else this.#endRecord(request.kind === 'timestamps')
    return true
  }

  ask(method: string, body: unknown, timeoutMs: number): Promise<Uint8Array> {
    if (this.#asks.size >= this.#deps.limits.asksMax) {
      throw new CordilleraError('OVERLOADED', { detail: 'too many outstanding calls' })
    }
    const bytes = encodeBody(body)
    let waiting: WaitingRecord | undefined
    const send = (id: number): void => {
      const start = this.frames.out.length
      writeAsk(this.frames.out, id, method, bytes)
      waiting = this.frames.endData(Stream.asks(method), start)
      this.#endRecord()
    }
    // A client could withhold its echoes, and so keep the call waiting for ever.
    const isUnsent = (): boolean => !this.isClient && waiting !== undefined && waiting.sentBytes < waiting.frame.length
    return this.#asks.add(timeoutMs, send, isUnsent)
  }

  flush(): void {
    this.#isDirty = false
    if (this.#state !== 'closed') this.#sendFrame()
  }

  /** Offers refused frames to the transport again. */
  retry(): void {
    this.frames.retry()
    this.#chargeFrames()
  }

  tick(elapsedMs: number, lateMs: number): void {
    const { liveness, frames } = this
    liveness.tick(elapsedMs, lateMs)
    if (frames.hasBacklog) liveness.on('backlog')
    const input = this.#held !== undefined ? 'held' : this.#account?.isInTheWay ? 'unread' : 'read'
    if (liveness.judge({ input, peakMs: this.meter.peakMs, awaitsEcho: frames.awaitsEcho }) === 'silent') {
      this.#deps.onBroken(this, 'silent')
      return
    }
    if (this.#hasStalled(elapsedMs)) {
      this.#deps.onBroken(this, 'the peer is not reading')
      return
    }
    if (liveness.mustPingSender(elapsedMs)) this.#ping()
    this.frames.tick()
    this.#endRecord()
    this.#chargeFrames()
    if (this.frames.isBlocked) this.retry()
    else if (this.#account?.isPaused) this.#askForPatience()
    if (!liveness.needsOwnFrame(this.#pendingPong > 0)) return
    if (this.#pendingPong > 0) this.#pong(this.#pendingPong)
    // The ping may be early. That way, the next ping and the next pong are due in the same tick.
    if (liveness.sincePingMs > 0) this.#ping()
    this.#endRecord()
  }

  /** The pings of a paused client are not read, so it would soon give up on this node. */
  #askForPatience(): void {
    this.frames.out.u8(RecordKind.paused).varint(0)
    this.#endRecord()
  }

  /** A client can send pongs without reading, so silence alone would not free its replies. */
  #hasStalled(elapsedMs: number): boolean {
    const account = this.#account
    if (account === undefined) return false
    const isStalled = account.isInTheWay && account.sentFrames === this.#sentFrames
    this.#sentFrames = account.sentFrames
    this.#stalledMs = isStalled ? this.#stalledMs + elapsedMs : 0
    return this.#stalledMs >= this.#deps.limits.silentMs
  }

  #chargeFrames(): void {
    if (this.#account === undefined) return
    const bytes = this.frames.waitingBytes - FRAME_HEAD_BYTES
    this.#account.addUnsent(bytes - this.#chargedBytes)
    this.#chargedBytes = bytes
  }

  /** Fails all outstanding calls. */
  close(): void {
    if (this.#state === 'closed') return
    this.#state = 'closed'
    this.#held = undefined
    this.frames.clear()
    this.#asks.failAll()
    for (const onReply of this.#calls.takeAll()) this.#settle(onReply, undefined)
  }

  #ping(): void {
    this.liveness.on('pingSent')
    this.frames.out.u8(RecordKind.ping).varint(++this.#pingSequence)
    this.meter.onPing(this.#pingSequence, this.#deps.clock.now())
  }

  #pong(sequence: number): void {
    this.#pendingPong = 0
    this.liveness.on('pongSent')
    const heldMs = Math.round(this.#deps.clock.now() - this.#pingedAtMs)
    this.frames.out.u8(RecordKind.pong).varint(sequence).varint(heldMs)
  }

  /** Sends the open frame, adding a pending pong and a ping that is at least half due. */
  #sendFrame(): void {
    if (!this.frames.isEmpty) this.#writeKeepalives()
    this.frames.flush()
    this.#chargeFrames()
  }

  #writeKeepalives(): void {
    if (this.#pendingPong > 0) this.#pong(this.#pendingPong)
    if (this.liveness.sincePingMs * 2 >= this.#deps.limits.pingIntervalMs) this.#ping()
  }

  #endData(stream: StreamId, start: number): void {
    this.frames.endData(stream, start)
    this.#endRecord()
  }

  /** Urgent records flush the frame at once, because all writes of a node wait for them. */
  #endRecord(isUrgent = false): void {
    this.frames.endRecord()
    if (isUrgent) this.#sendFrame()
    if (this.#isDirty || (this.frames.isEmpty && !this.frames.isBlocked)) return
    this.#isDirty = true
    this.#deps.onDirty(this)
  }

  onDurable(batch: number): void {
    if (this.#isBootAccepted) this.#deps.history.onDurable(this.node, batch)
  }

  onBoot(recoveredBatch: number, nonce: number, release: Release): void {
    const { history, logger } = this.#deps
    const detail = history.begin(this.node, { incarnation: this.incarnation, recoveredBatch, nonce })
    if (detail === undefined) {
      this.#isBootAccepted = true
      this.#protocol.peerRelease = release
      this.updateProtocol()
      if (this.#protocol.written > release.newest)
        logger.warn('peer-too-old', { node: this.node, release: release.name })
      return
    }
    logger.error('peer-outdated', { node: this.node, incarnation: this.incarnation, detail })
    this.frames.out.u8(RecordKind.outdated).varint(0).text(detail)
    this.#endRecord(true)
    this.#state = 'refused'
    this.#deps.handlers.onPeerOutdated?.(this.node)
  }

  onOutdated(detail: string): void {
    this.#deps.handlers.onOutdated(this.node, detail)
  }

  /** Answers the first ping without delay, because the peer's link is down until then. */
  onPing(sequence: number): void {
    // After a lost packet, pings arrive together. Only the oldest one shows how late they are.
    if (this.#pendingPong > 0) return
    this.#pingedAtMs = this.#deps.clock.now()
    if (sequence > 1) {
      this.#pendingPong = sequence
      return
    }
    this.#pong(sequence)
    this.#endAnswer()
  }

  onPong(sequence: number, heldMs: number): void {
    if (sequence === 0 || sequence > this.#pingSequence) return
    this.meter.onPong(sequence, heldMs, this.#deps.clock.now())
    this.liveness.on('pong')
    if (this.#state !== 'probing') return
    this.#state = 'up'
    const { logger, handlers } = this.#deps
    logger.info('link-up', { node: this.node, incarnation: this.incarnation })
    try {
      handlers.onLinkUp(this.node, this.incarnation)
    } catch (error) {
      this.onHandlerError(error)
    }
  }

  onMark(bytes: number, hasBacklog: boolean): void {
    this.liveness.on('data')
    if (hasBacklog) this.liveness.onClaim('backlog')
    this.frames.out.u8(RecordKind.markEcho).varint(bytes)
    this.#endAnswer()
  }

  onMarkEcho(bytes: number): void {
    this.frames.onEcho(bytes)
    this.#endRecord()
    this.#chargeFrames()
  }

  onPiece(piece: Buffer, restBytes: number): Uint8Array | undefined {
    const frame = this.#pieces.add(piece, restBytes)
    this.#account?.onPieces(this.#pieces.bytes)
    return frame
  }

  onPaused(): void {
    this.liveness.onClaim('paused')
  }

  onRaft(rangeId: RangeId, message: Message): void {
    try {
      this.#deps.handlers.onRaft(this.node, rangeId, message)
    } catch (error) {
      this.onHandlerError(error)
    }
  }

  onSnapshot(message: SnapshotMessage): void {
    try {
      this.#deps.handlers.onSnapshot(this.node, message)
    } catch (error) {
      this.onHandlerError(error)
    }
  }

  onRequest(callId: number, request: RangeRequest): void {
    const account = this.#account
    if (this.#servedCalls >= this.#deps.limits.callsMax * 2) this.#writeReply(callId, REFUSED_OVERLOADED)
    else if (account === undefined) this.#serve(callId, request, 0)
    else {
      const isRead = request.kind === 'read' || request.kind === 'scan'
      const bytes = requestCost(request)
      const reserved = account.tryStart(bytes, isRead)
      if (reserved > 0) this.#serve(callId, request, reserved)
      else this.#queue(account, callId, request, bytes, isRead)
    }
  }

  #queue(account: ClientAccount, callId: number, sent: RangeRequest, bytes: number, isRead: boolean): void {
    // A view would keep the whole frame in memory.
    const request = sent.kind === 'write' ? { ...sent, block: Buffer.from(sent.block) } : sent
    const start = (reserved: number): void => this.#serve(callId, request, reserved)
    const waitingBytes = waitingCost(request)
    if (!account.tryQueue({ bytes, waitingBytes, isRead, start })) this.#writeReply(callId, REFUSED_OVERLOADED)
  }

  #serve(callId: number, request: RangeRequest, reservedBytes: number): void {
    this.#servedCalls++
    let isAnswered = false
    let hasFailed = false
    const reply = (answer: RangeReply): void => {
      if (hasFailed) return
      assert(!isAnswered, 'a request is answered once')
      isAnswered = true
      this.#servedCalls--
      if (reservedBytes > 0) this.#account?.finish(reservedBytes)
      this.#writeReply(callId, answer)
    }
    try {
      this.#deps.handlers.onRangeRequest(this.node, request, reply)
    } catch (error) {
      this.onHandlerError(error)
      // The handler may have begun the work, and a refusal would promise that it has not.
      if (!isAnswered) reply({ kind: 'unknown' })
      hasFailed = true
    }
  }

  shapeOf(callId: number): ReplyShape | undefined {
    return this.#calls.shapeOf(callId)
  }

  onReply(callId: number, reply: RangeReply): void {
    const onReply = this.#calls.tryTake(callId)
    if (onReply !== undefined) this.#settle(onReply, reply)
  }

  onAsk(callId: number, method: string, body: Uint8Array): void {
    if (this.#servedAsks >= this.#deps.limits.asksMax * 2) {
      this.#failAsk(callId, new CordilleraError('OVERLOADED', { detail: 'the node is serving too many calls' }))
      return
    }
    if (this.isClient) this.#onClientAsk(callId, method, body)
    else void this.#serveAsk(callId, method, decodeBody(body), 0)
  }

  /** Checks the login and the budget before it decodes the body. */
  #onClientAsk(callId: number, method: string, body: Uint8Array): void {
    const isSmall = body.length <= ANONYMOUS_BODY_BYTES_MAX
    // Small calls log in and find ranges. Their number is limited, so they need no room.
    const heldBytes = isSmall ? 0 : askCost(body)
    try {
      if (!isSmall) this.#deps.requireLogin?.(this.node)
      if (!isSmall && this.#account?.tryHold(heldBytes) === false) throw noRoom('OVERLOADED')
    } catch (error) {
      if (!(error instanceof CordilleraError)) throw error
      this.#failAsk(callId, error)
      return
    }
    try {
      // Byte strings are views, which would keep the whole frame in memory.
      void this.#serveAsk(callId, method, decodeBody(Buffer.from(body), CLIENT_BODY_ITEMS_MAX), heldBytes)
    } catch (error) {
      this.#account?.release(heldBytes)
      throw error
    }
  }

  onAnswer(callId: number, body: Uint8Array): void {
    this.#asks.answer(callId, body)
  }

  onAnswering(callId: number): void {
    if (!this.isClient) this.#asks.stopTimer(callId)
  }

  onAskFailed(callId: number, error: Error): void {
    this.#asks.fail(callId, error)
  }

  /** Handles an error from a handler or from decoding a frame. */
  onHandlerError(error: unknown): void {
    const { logger, handlers } = this.#deps
    if (!(error instanceof CordilleraError)) handlers.onFatal(error)
    else if (error.code === 'CORRUPT') this.#deps.onBroken(this, `garbage: ${error.message}`)
    else logger.warn('peer-message-failed', { node: this.node, code: error.code, detail: error.message })
  }

  async #serveAsk(callId: number, method: string, body: unknown, heldBytes: number): Promise<void> {
    const { handlers, logger } = this.#deps
    this.#servedAsks++
    try {
      const answer = encodeBody(await handlers.onAsk(this.node, method, body))
      if (this.#state === 'closed') return
      // The call has run, and OVERLOADED would promise that it has not.
      if (this.#account?.admitsReply(answer.length) === false) throw noRoom('OUTCOME_UNKNOWN')
      const start = this.frames.out.length
      writeAnswer(this.frames.out, callId, answer)
      const stream = Stream.answers(answer.length)
      this.frames.endData(stream, start)
      if (this.frames.isWaiting(stream)) this.frames.out.u8(RecordKind.answering).varint(callId)
      this.#endAnswer()
    } catch (error) {
      if (error instanceof CordilleraError) return this.#failAsk(callId, error)
      logger.error('peer-ask-failed', { node: this.node, method, error: String(error) })
      this.#failAsk(callId, new CordilleraError('INTERNAL'))
      if (error instanceof InvariantViolation) handlers.onFatal(error)
    } finally {
      this.#servedAsks--
      this.#account?.release(heldBytes)
    }
  }

  #failAsk(callId: number, error: CordilleraError): void {
    if (this.#state === 'closed') return
    writeAskFailed(this.frames.out, callId, error)
    this.#endAnswer()
  }

  /** Queues the reply even if the transport is full, or the peer would wait forever. */
  #writeReply(callId: number, reply: RangeReply): void {
    if (this.#state === 'closed') return
    const isRead = reply.kind === 'values' || reply.kind === 'scanned'
    const bytes = isRead ? replyBytes(reply) : 0
    writeReply(this.frames, callId, isRead && !this.#admitsReply(bytes) ? REFUSED_OVERLOADED : reply, bytes)
    this.#endAnswer(reply.kind === 'timestamps')
  }

  #admitsReply(bytes: number): boolean {
    const { frames } = this
    const { waitingBytesMax, replyBytesMax } = this.#deps.limits
    if (frames.waitingBytes + bytes > waitingBytesMax) return false
    return this.#account?.admitsReply(bytes) ?? frames.waitingBytesOf(Stream.replies(bytes)) < replyBytesMax
  }

  /** Ends a record that the peer asked for. Without a limit, it could ask until memory runs out. */
  #endAnswer(isUrgent = false): void {
    this.#endRecord(isUrgent)
    this.#chargeFrames()
    if (this.frames.waitingBytes > 2 * this.#deps.limits.waitingBytesMax || this.#account?.isOverflowing)
      this.#breakLater()
  }

  /** Deferred, so that the link's other calls do not fail in the middle of a handler. */
  #breakLater(): void {
    this.#isOverflowing = true
    this.#deps.clock.defer(() => {
      if (this.#state !== 'closed') this.#deps.onBroken(this, 'the peer is not reading')
    })
  }

  #settle(onReply: OnReply, reply: RangeReply | undefined): void {
    try {
      onReply(reply)
    } catch (error) {
      this.onHandlerError(error)
    }
  }
}

function noRoom(code: 'OVERLOADED' | 'OUTCOME_UNKNOWN'): CordilleraError {
  return new CordilleraError(code, { detail: 'this login holds too much memory on the node; try again later' })
}

function entryBytesOf({ entries }: AppendRequest): number {
  return entries.reduce((sum, { bytes }) => sum + bytes.length, 0)
}

/** In the system range, these messages confirm the timestamp oracle's leadership. */
function isReadRound(message: Message): boolean {
  return (message.kind === 'heartbeat' || message.kind === 'heartbeat-reply') && message.readRound > 0
}
