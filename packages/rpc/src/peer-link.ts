import type { Buffer } from 'node:buffer'
import {
  assert,
  type Clock,
  CordilleraError,
  type Incarnation,
  isClientId,
  type LocalProtocolVersion,
  logInternalError,
  type NodeId,
  type RangeId,
  type Release,
} from '@cordillera/base'
import type { AppendRequest, Message } from '@cordillera/raft-core'
import type { ClientMemoryAccount } from './client-memory-budget.js'
import { FragmentReassembler } from './codec/fragment-reassembler.js'
import { FrameSendBuffer } from './codec/frame-send-buffer.js'
import { writeMessage } from './codec/raft-codec.js'
import type { ReplyShape } from './codec/range-reply-codec.js'
import { requestBytes, writeRequest } from './codec/range-request-codec.js'
import { type RecordSink, readFrame } from './codec/read-frame.js'
import { FRAME_HEAD_BYTES, PROTOCOL_AT, RECORD_BYTES_MAX, RecordKind } from './codec/record.js'
import { encodeBody } from './codec/rpc-body.js'
import { writeRpcRequest } from './codec/rpc-codec.js'
import { writeSnapshotMessage } from './codec/snapshot-codec.js'
import { type FailureDetectorLimits, LinkFailureDetector } from './link-failure-detector.js'
import type { LinkMemoryPolicy } from './link-memory-policy.js'
import { type BacklogTotals, PeerBacklogQuota } from './peer-backlog-quota.js'
import {
  isForTimestamps,
  PeerRequestServer,
  type PeerRequestServerDeps,
  REFUSED_OVERLOADED,
  type RequestLimits,
} from './peer-request-server.js'
import type { BootRecord, PeerRollbackDetector } from './peer-rollback-detector.js'
import { type OnReply, PendingRangeRequests } from './pending-range-requests.js'
import { PendingRpcs } from './pending-rpcs.js'
import { ProtocolNegotiator } from './protocol-negotiator.js'
import type { RangeReply, RangeRequest } from './range-request.js'
import { RoundTripMeter } from './round-trip-meter.js'
import { Stream, type StreamId, type WaitingRecord } from './send-backlog.js'
import type { SnapshotMessage } from './snapshot-message.js'

export interface PeerLinkLimits extends FailureDetectorLimits, RequestLimits {
  /** The size of the outstanding range requests. */
  readonly requestBytesMax: number
  readonly frameBytesMax: number
  /** The buffer that a link keeps between frames. */
  readonly writerBytesMax?: number
}

export interface PeerLinkDeps extends PeerRequestServerDeps {
  readonly clock: Clock
  readonly limits: PeerLinkLimits
  readonly backlogs: BacklogTotals
  /** The link has unsent records. Flush it within a few turns. */
  onDirty(link: PeerLink): void
  readonly protocol: LocalProtocolVersion
  readonly own: { nodeId: NodeId; boot: BootRecord; lagMs: number; readonly durableBatch: () => number }
  readonly rollbacks: Pick<PeerRollbackDetector, 'begin' | 'onDurable'>
  accountOf(client: NodeId): ClientMemoryAccount | undefined
  /** Must drop the connection synchronously, unless the link is closed. */
  onBroken(link: PeerLink, reason: string): void
}

/** Upper bound for the length prefix of a key. */
const KEY_OVERHEAD_BYTES = 4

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
  readonly frames: FrameSendBuffer
  readonly isClient: boolean
  readonly policy: LinkMemoryPolicy
  readonly detector: LinkFailureDetector
  readonly meter = new RoundTripMeter()
  readonly #served: PeerRequestServer
  readonly #protocol: ProtocolNegotiator
  /** Frames that wait until this process has raised its protocol. */
  #held: Uint8Array[] | undefined
  readonly #requests: PendingRangeRequests
  readonly #rpcs: PendingRpcs
  readonly #fragments: FragmentReassembler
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

  constructor(deps: PeerLinkDeps, node: NodeId, incarnation: Incarnation, send: (frame: Uint8Array) => boolean) {
    const { limits, clock } = deps
    this.#deps = deps
    this.node = node
    this.incarnation = incarnation
    this.isClient = !limits.isTrusted
    this.detector = new LinkFailureDetector(limits)
    this.frames = new FrameSendBuffer({
      send,
      durableBatch: deps.own.durableBatch,
      now: () => clock.now(),
      roundTripMs: () => this.meter.leastEverMs,
      bypassesWindow: () => this.policy.bypassesWindow === true,
      writerBytesMax: limits.writerBytesMax,
    })
    const account = deps.accountOf(node)
    if (account !== undefined) account.onDrained = () => this.#sendBacklog()
    this.policy = account ?? new PeerBacklogQuota(deps.backlogs, this.frames)
    this.#served = new PeerRequestServer(deps, this)
    this.#fragments = new FragmentReassembler(limits.frameBytesMax)
    this.#requests = new PendingRangeRequests(limits.requestsMax, limits.requestBytesMax)
    this.#rpcs = new PendingRpcs(clock, limits.isTrusted)
    this.#protocol = new ProtocolNegotiator(deps.protocol, deps.own.nodeId, node)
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
    return this.detector.wasBackedUp || this.frames.hasBacklog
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
    this.detector.on('frame')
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
    this.#endRecord()
    return true
  }

  #sendAppend(rangeId: RangeId, append: AppendRequest): boolean {
    const { frames } = this
    const stream = Stream.appends(rangeId)
    // An empty append only asks for a reply, and the waiting one will get a reply too.
    if (append.entries.length === 0 && frames.isWaiting(stream)) return true
    if (!this.policy.maySend(stream, entryBytesOf(append))) return false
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
  sendRequest(request: RangeRequest, onReply: OnReply): boolean {
    const items = 'keys' in request ? request.keys.length : 0
    const bytes = requestBytes(request) + items * KEY_OVERHEAD_BYTES
    assert(bytes <= RECORD_BYTES_MAX, 'a request fits in a frame')
    const id = this.#requests.tryAdd(request, onReply)
    if (id === undefined) return false
    if (request.kind === 'write' && !this.policy.maySend(Stream.writes(request.rangeId), bytes)) {
      // After `false`, the router would look for another leader.
      this.#deps.clock.defer(() => this.onReply(id, REFUSED_OVERLOADED))
      return true
    }
    const start = this.frames.out.length
    writeRequest(this.frames.out, id, request)
    if (request.kind === 'write') this.#endData(Stream.writes(request.rangeId), start)
    else if (items > 0 || request.kind === 'scan') this.#endData(Stream.reads(request.rangeId), start)
    else this.#endRecord(isForTimestamps(request))
    return true
  }

  callRpc(method: string, body: unknown, timeoutMs: number): Promise<Uint8Array> {
    if (this.#rpcs.size >= this.#deps.limits.rpcsMax) {
      throw new CordilleraError('OVERLOADED', { detail: 'too many outstanding calls' })
    }
    const bytes = encodeBody(body)
    let waiting: WaitingRecord | undefined
    const send = (id: number): void => {
      const start = this.frames.out.length
      writeRpcRequest(this.frames.out, id, method, bytes)
      waiting = this.frames.endData(Stream.rpcRequests(method), start)
      this.#endRecord()
    }
    const isUnsent = (): boolean => waiting !== undefined && waiting.sentBytes < waiting.frame.length
    return this.#rpcs.add(timeoutMs, send, isUnsent)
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
    const { detector, frames, policy } = this
    detector.tick(elapsedMs, lateMs)
    if (frames.hasBacklog) detector.on('backlog')
    const input = this.#held !== undefined ? 'held' : policy.pausedFor === 'replies' ? 'unread' : 'read'
    const isSilent = detector.judge({ input, peakMs: this.meter.peakMs, awaitsEcho: frames.awaitsEcho }) === 'silent'
    if (isSilent || policy.tick?.(elapsedMs) === false) {
      this.#deps.onBroken(this, isSilent ? 'silent' : 'the peer is not reading')
      return
    }
    if (detector.mustPingSender(elapsedMs)) this.#ping()
    frames.tick()
    this.#sendBacklog()
    if (frames.isBlocked) this.retry()
    else if (policy.pausedFor !== undefined) this.#announcePause()
    if (!detector.needsOwnFrame(this.#pendingPong > 0)) return
    if (this.#pendingPong > 0) this.#pong(this.#pendingPong)
    // The ping may be early. That way, the next ping and the next pong are due in the same tick.
    if (detector.sincePingMs > 0) this.#ping()
    this.#endRecord()
  }

  /** The pings of a paused client are not read, so it would soon give up on this node. */
  #announcePause(): void {
    this.frames.out.u8(RecordKind.paused).varint(0)
    this.#endRecord()
  }

  #chargeFrames(): void {
    this.policy.onQueued(this.frames.waitingBytes - FRAME_HEAD_BYTES)
  }

  /** Fails all outstanding calls. */
  close(): void {
    if (this.#state === 'closed') return
    this.#state = 'closed'
    this.#held = undefined
    this.frames.clear()
    this.#rpcs.failAll()
    for (const onReply of this.#requests.takeAll()) this.#settle(onReply, undefined)
  }

  #ping(): void {
    this.detector.on('pingSent')
    this.frames.out.u8(RecordKind.ping).varint(++this.#pingSequence)
    this.meter.onPing(this.#pingSequence, this.#deps.clock.now())
  }

  #pong(sequence: number): void {
    this.#pendingPong = 0
    this.detector.on('pongSent')
    const heldMs = Math.round(this.#deps.clock.now() - this.#pingedAtMs)
    this.frames.out.u8(RecordKind.pong).varint(sequence).varint(heldMs).varint(this.#deps.own.lagMs)
  }

  /** Call after a tick. Sends the ping now that would otherwise wait for the next frame. */
  probe(): void {
    if (!this.isUp || !this.#isPingHalfDue) return
    this.#ping()
    this.#endRecord()
  }

  get #isPingHalfDue(): boolean {
    return this.detector.sincePingMs * 2 >= this.#deps.limits.pingIntervalMs
  }

  /** Sends the open frame, adding a pending pong and a ping that is at least half due. */
  #sendFrame(): void {
    if (!this.frames.isEmpty) this.#writeKeepalives()
    this.frames.flush()
    this.#chargeFrames()
  }

  #writeKeepalives(): void {
    if (this.#pendingPong > 0) this.#pong(this.#pendingPong)
    if (this.#isPingHalfDue) this.#ping()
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
    if (this.#isBootAccepted) this.#deps.rollbacks.onDurable(this.node, batch)
  }

  onBoot(recoveredBatch: number, nonce: number, release: Release): void {
    const { rollbacks, logger } = this.#deps
    const detail = rollbacks.begin(this.node, { incarnation: this.incarnation, recoveredBatch, nonce })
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
    this.endAnswer()
  }

  onPong(sequence: number, heldMs: number, lagMs: number): void {
    if (sequence === 0 || sequence > this.#pingSequence) return
    this.meter.onPong(sequence, heldMs, this.#deps.clock.now())
    this.meter.sampler.peerLagMs = lagMs
    this.detector.on('pong')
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
    this.detector.on('data')
    if (hasBacklog) this.detector.onClaim('backlog')
    this.frames.out.u8(RecordKind.markEcho).varint(bytes)
    this.endAnswer()
  }

  onMarkEcho(bytes: number): void {
    this.frames.onEcho(bytes)
    this.#sendBacklog()
  }

  #sendBacklog(): void {
    this.frames.sendBacklog()
    this.#endRecord()
    this.#chargeFrames()
  }

  onFragment(fragment: Buffer, restBytes: number): Uint8Array | undefined {
    const frame = this.#fragments.add(fragment, restBytes)
    this.policy.onFragments?.(this.#fragments.bytes)
    return frame
  }

  onPaused(): void {
    this.detector.onClaim('paused')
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
    this.#served.onRequest(callId, request)
  }

  shapeOf(callId: number): ReplyShape | undefined {
    return this.#requests.shapeOf(callId)
  }

  onReply(callId: number, reply: RangeReply): void {
    const onReply = this.#requests.tryTake(callId)
    if (onReply !== undefined) this.#settle(onReply, reply)
  }

  onRpc(callId: number, method: string, body: Uint8Array): void {
    this.#served.onRpc(callId, method, body)
  }

  onRpcReply(callId: number, body: Uint8Array): void {
    this.#rpcs.answer(callId, body)
  }

  onRpcReplyQueued(callId: number): void {
    this.#rpcs.stopTimer(callId)
  }

  onRpcError(callId: number, error: Error): void {
    this.#rpcs.fail(callId, error)
  }

  /** Handles an error from a handler or from decoding a frame. */
  onHandlerError(error: unknown): void {
    const { logger, handlers } = this.#deps
    if (error instanceof CordilleraError) {
      if (error.code === 'CORRUPT') this.#deps.onBroken(this, `garbage: ${error.message}`)
      else logger.warn('peer-message-failed', { node: this.node, code: error.code, detail: error.message })
    } else if (isClientId(this.node)) {
      // Apart from its requests, which fail one by one, a client's frames change only its link.
      logInternalError(logger, error, { node: this.node })
      this.#deps.onBroken(this, 'internal error')
    } else handlers.onFatal(error)
  }

  /** Ends a record that the peer asked for. Without a limit, it could ask until memory runs out. */
  endAnswer(isUrgent = false): void {
    this.#endRecord(isUrgent)
    this.#chargeFrames()
    if (!this.policy.isOverflowing) return
    this.#isOverflowing = true
    // Deferred, so that the link's other calls do not fail in the middle of a handler.
    this.#deps.clock.defer(() => this.#deps.onBroken(this, 'the peer is not reading'))
  }

  #settle(onReply: OnReply, reply: RangeReply | undefined): void {
    try {
      onReply(reply)
    } catch (error) {
      this.onHandlerError(error)
    }
  }
}

function entryBytesOf({ entries }: AppendRequest): number {
  return entries.reduce((sum, { bytes }) => sum + bytes.length, 0)
}
