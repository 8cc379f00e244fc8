import { Buffer } from 'node:buffer'
import { assert, type Clock, type Random, requestSlab } from '@cordillera/base'
import type { TraceHasher } from './trace-hasher.js'

interface VirtualNetworkOptions {
  readonly clock: Clock
  readonly random: Random
  readonly trace: TraceHasher | undefined
  readonly delays?: Delays | undefined
}

export interface Delays {
  /** Delays are uniform between `minMs` and `maxMs`. */
  readonly minMs: number
  readonly maxMs: number
  /** One message in `rareEvery` takes `rareMs` longer. */
  readonly rareEvery: number
  readonly rareMs: number
}

const defaultDelays: Delays = { minMs: 0.1, maxMs: 1, rareEvery: 200, rareMs: 15 }

/** Bytes, or an immutable object. */
export type Payload = Uint8Array | object

type Accept = (socket: VirtualSocket) => void

/** A wire of limited bandwidth. All connections that cross it take turns. */
class BandwidthLimiter {
  readonly bytesPerMs: number
  readonly queueMs: number
  readonly sendBufferBytes: number
  #freeAtMs = 0

  constructor(bytesPerMs: number, { queueMs = 50, sendBufferBytes = 256 << 10 }: QueueLimits) {
    assert(bytesPerMs > 0, 'a bandwidth is positive')
    this.bytesPerMs = bytesPerMs
    this.queueMs = queueMs
    this.sendBufferBytes = sendBufferBytes
  }

  /** Queues the bytes, and returns the time when they will have crossed. */
  take(bytes: number, nowMs: number): number {
    this.#freeAtMs = Math.max(this.#freeAtMs, nowMs) + bytes / this.bytesPerMs
    return this.#freeAtMs
  }
}

export interface QueueLimits {
  /** Busy senders keep the wire's queue this long, which delays all connections. Default: 50. */
  readonly queueMs?: number
  /** Unacknowledged bytes that the kernel holds for each connection. Default: 256 KiB. */
  readonly sendBufferBytes?: number
}

/** Linux grows the send buffer of a fast connection to this size. */
const SEND_BUFFER_BYTES_MAX = 4 << 20
/** A limiter carries a message in segments that take this long, but at least a full packet. */
const SEGMENT_MS = 5
const PACKET_BYTES = 1_448

/** The route from one host to another, which all their connections share. */
interface Link {
  readonly name: string
  readonly from: VirtualHost
  readonly to: VirtualHost
  blocked: boolean
  dropsLarge: boolean
  extraMs: number
  limiter: BandwidthLimiter | undefined
}

const HEALTHY = { blocked: false, dropsLarge: false, extraMs: 0, limiter: undefined }
const NO_LIMITERS: readonly BandwidthLimiter[] = []

/**
 * Connects hosts as TCP does: messages arrive in order and at most once. A blocked link delays
 * messages, and a reset drops them. All delays derive from the seed.
 *
 * Bandwidth is unlimited unless a link or a host is narrowed. A message then waits at its sender,
 * and arrives in segments.
 */
export class VirtualNetwork {
  readonly clock: Clock
  readonly #random: Random
  readonly #trace: TraceHasher | undefined
  readonly #delays: Delays
  readonly #hosts = new Map<string, VirtualHost>()
  readonly #links = new Map<string, Link>()
  readonly #pipes = new Set<OneWayPipe>()

  constructor(options: VirtualNetworkOptions) {
    this.clock = options.clock
    this.#random = options.random
    this.#trace = options.trace
    this.#delays = options.delays ?? defaultDelays
  }

  /** Returns the host at the address, creating it if needed. */
  host(address: string): VirtualHost {
    return this.#hosts.getOrInsertComputed(address, () => new VirtualHost(this, address))
  }

  /** Holds back messages in one direction until {@link unblock}. */
  block(from: string, to: string): void {
    this.#link(from, to).blocked = true
  }

  unblock(from: string, to: string): void {
    this.#link(from, to).blocked = false
    this.resume()
  }

  /** Resumes delivery on pipes that are no longer blocked. */
  resume(): void {
    for (const pipe of this.#pipes) pipe.resume()
  }

  slow(from: string, to: string, extraMs: number): void {
    this.#link(from, to).extraMs = extraMs
  }

  /** Limits the bandwidth in one direction. 125 bytes per ms are 1 Mbit/s. Infinity lifts it. */
  narrow(from: string, to: string, bytesPerMs: number, queues: QueueLimits = {}): void {
    this.#link(from, to).limiter = limiterOf(bytesPerMs, queues)
  }

  /** Limits all that a host sends, and separately all that it receives. */
  narrowHost(address: string, bytesPerMs: number, queues: QueueLimits = {}): void {
    const host = this.host(address)
    host.egress = limiterOf(bytesPerMs, queues)
    host.ingress = limiterOf(bytesPerMs, queues)
  }

  /** Drops full packets both ways, as a wrong MTU does. A connection stalls at its first one. */
  dropLarge(a: string, b: string): void {
    this.#link(a, b).dropsLarge = this.#link(b, a).dropsLarge = true
  }

  /** Resets all connections between two hosts. Messages in flight are lost. */
  reset(a: string, b: string): void {
    for (const pipe of [...this.#pipes]) {
      const [from, to] = [pipe.link.from.address, pipe.link.to.address]
      if ((from === a && to === b) || (from === b && to === a)) pipe.reset()
    }
  }

  heal(): void {
    for (const link of this.#links.values()) Object.assign(link, HEALTHY)
    for (const host of this.#hosts.values()) {
      host.egress = undefined
      host.ingress = undefined
      host.lookUpMs = 0
    }
    this.resume()
  }

  delayMs(link: Link): number {
    const { minMs, maxMs, rareEvery, rareMs } = this.#delays
    const jitterMs = (this.#random.below(4096) / 4096) * (maxMs - minMs)
    const rare = this.#random.below(rareEvery) === 0 ? rareMs : 0
    return minMs + jitterMs + rare + link.extraMs
  }

  flipCoin(): boolean {
    return this.#random.below(2) === 0
  }

  pipe(from: string, to: string): OneWayPipe {
    const pipe = new OneWayPipe(this, this.#link(from, to))
    this.#pipes.add(pipe)
    return pipe
  }

  forget(pipe: OneWayPipe): void {
    this.#pipes.delete(pipe)
  }

  note(link: Link, item: Item): void {
    if (this.#trace === undefined) return
    this.#trace.noteTime(this.clock.now())
    this.#trace.noteText(link.name)
    if (item.kind === 'data' && item.payload instanceof Uint8Array) this.#trace.noteBytes(item.payload)
    else this.#trace.noteText(item.kind)
  }

  #link(from: string, to: string): Link {
    const name = `${from}>${to}`
    return this.#links.getOrInsertComputed(name, () => ({ name, from: this.host(from), to: this.host(to), ...HEALTHY }))
  }
}

/** A machine's network interface: its address, its listener and its open sockets. */
export class VirtualHost {
  readonly network: VirtualNetwork
  readonly address: string
  readonly sockets = new Set<VirtualSocket>()
  isPowered = true
  isPaused = false
  /** How long this host's name server takes to answer. */
  lookUpMs = 0
  egress: BandwidthLimiter | undefined
  ingress: BandwidthLimiter | undefined
  #accept: Accept | undefined

  constructor(network: VirtualNetwork, address: string) {
    this.network = network
    this.address = address
  }

  pause(): void {
    this.isPaused = true
  }

  resume(): void {
    this.isPaused = false
    this.network.resume()
  }

  /** Returns a function that stops listening. */
  listen(accept: Accept): () => void {
    assert(this.#accept === undefined, 'an address has one listener')
    this.#accept = accept
    return () => {
      if (this.#accept === accept) this.#accept = undefined
    }
  }

  dial(address: string): VirtualSocket {
    const there = this.network.pipe(this.address, address)
    const back = this.network.pipe(address, this.address)
    const socket = new VirtualSocket(this, there, back)
    back.onArrival = (item) => socket.onArrival(item)
    there.onArrival = (item) => {
      if (item.kind === 'dial') this.network.host(address).onDial(there, back)
    }
    there.push({ kind: 'dial' })
    return socket
  }

  /** Resets all connections, as the operating system does when a process dies. */
  killProcess(): void {
    this.#accept = undefined
    for (const socket of [...this.sockets]) socket.terminate()
  }

  /** Drops all connections without telling the peers, and ignores traffic until powered on. */
  powerOff(): void {
    this.#accept = undefined
    this.isPowered = false
    for (const socket of [...this.sockets]) socket.abandon()
  }

  powerOn(): void {
    this.isPowered = true
  }

  onDial(inward: OneWayPipe, outward: OneWayPipe): void {
    if (!this.isPowered) return
    if (this.#accept === undefined) {
      outward.push({ kind: 'refused' })
      return
    }
    const socket = new VirtualSocket(this, outward, inward)
    inward.onArrival = (item) => socket.onArrival(item)
    outward.push({ kind: 'accepted' })
    this.#accept(socket)
  }
}

/** One end of a connection. It makes no callbacks once it is closed. */
export class VirtualSocket {
  readonly #host: VirtualHost
  readonly #outward: OneWayPipe
  readonly #inward: OneWayPipe
  #state: 'open' | 'closed' | 'forgotten' = 'open'
  onConnected: () => void = () => {}
  onMessage: (payload: Payload) => void = () => {}
  onClose: (why: 'refused' | 'closed') => void = () => {}
  /** The kernel has taken a message that had to wait, so {@link bufferedAmount} has fallen. */
  onSent: () => void = () => {}

  constructor(host: VirtualHost, outward: OneWayPipe, inward: OneWayPipe) {
    this.#host = host
    this.#outward = outward
    this.#inward = inward
    outward.onSent = () => {
      if (this.isOpen) this.onSent()
    }
    host.sockets.add(this)
  }

  get isOpen(): boolean {
    return this.#state === 'open'
  }

  /** As in `ws`: the whole size of the messages that the kernel has not yet taken in full. */
  get bufferedAmount(): number {
    return this.#outward.bufferedAmount
  }

  /** As in `node:net`: includes the part of a message that has arrived so far. */
  get bytesRead(): number {
    return this.#inward.arrivedBytes
  }

  send(payload: Payload): void {
    if (!this.isOpen) return
    const isBytes = payload instanceof Uint8Array
    const copy = isBytes ? requestSlab.copy(payload) : payload
    this.#outward.push({ kind: 'data', payload: copy, sent: isBytes ? payload : undefined })
  }

  /** Closes the connection after the messages in flight. Nothing more is received. */
  close(): void {
    if (!this.#leave('closed')) return
    this.#outward.push({ kind: 'close' })
  }

  /** Closes the connection. Messages in flight are lost half of the time. */
  terminate(): void {
    if (!this.#leave('closed')) return
    if (this.#host.network.flipCoin()) this.#outward.clear()
    this.#outward.push({ kind: 'close' })
  }

  /** The peer notices only when it sends something after this host is back. */
  abandon(): void {
    if (this.#leave('forgotten')) this.#outward.clear()
  }

  onArrival(item: Item): void {
    if (this.#state !== 'open') {
      if (this.#state === 'forgotten' && item.kind === 'data' && this.#host.isPowered) {
        this.#state = 'closed'
        this.#outward.push({ kind: 'close' })
      }
      return
    }
    switch (item.kind) {
      case 'accepted':
        this.onConnected()
        break
      case 'data':
        this.onMessage(item.payload)
        break
      case 'refused':
      case 'close': {
        this.#leave('closed')
        this.onClose(item.kind === 'refused' ? 'refused' : 'closed')
      }
    }
  }

  #leave(state: 'closed' | 'forgotten'): boolean {
    if (this.#state !== 'open') return false
    this.#state = state
    this.#host.sockets.delete(this)
    return true
  }
}

type Item =
  | { readonly kind: 'dial' | 'accepted' | 'refused' | 'close' }
  | { readonly kind: 'data'; readonly payload: Payload; readonly sent: Uint8Array | undefined }

/** Bytes on their way. Only the last segment of an item carries the item. */
interface Segment {
  readonly item: Item | undefined
  readonly bytes: number
  readonly atMs: number
}

/** One direction of one connection. Bytes count as acknowledged as soon as they arrive. */
class OneWayPipe {
  readonly link: Link
  onArrival: (item: Item) => void = () => {}
  onSent: () => void = () => {}
  arrivedBytes = 0
  bufferedAmount = 0
  readonly #network: VirtualNetwork
  /** Items that wait for a limiter. `#departedBytes` of the first one have left. */
  #unsent: Item[] = []
  #departedBytes = 0
  #isPacing = false
  #inFlight: Segment[] = []
  #isScheduled = false
  #lastAtMs = 0
  /** The sizes of the messages in `bufferedAmount`. */
  #buffered: number[] = []
  /** Bytes that were pushed and have not arrived. */
  #pendingBytes = 0

  constructor(network: VirtualNetwork, link: Link) {
    this.#network = network
    this.link = link
  }

  push(item: Item): void {
    const bytes = sizeOf(item)
    this.#pendingBytes += bytes
    if (this.bufferedAmount > 0 || this.#pendingBytes > this.#sendBufferBytes()) {
      this.#buffered.push(bytes)
      this.bufferedAmount += bytes
    }
    this.#unsent.push(item)
    this.resume()
  }

  clear(): void {
    this.#unsent = []
    this.#inFlight = []
    this.#buffered = []
    this.#departedBytes = 0
    this.#lastAtMs = 0
    this.#pendingBytes = 0
    this.bufferedAmount = 0
  }

  reset(): void {
    this.clear()
    this.push({ kind: 'close' })
  }

  resume(): void {
    while (this.#unsent.length > 0 && !this.#isPacing) {
      const limiters = limitersOf(this.link)
      if (limiters.length > 0 && isBlocked(this.link)) break
      this.#depart(limiters)
    }
    const first = this.#inFlight[0]
    if (first === undefined || this.#isScheduled || isBlocked(this.link, first.bytes)) return
    this.#isScheduled = true
    const clock = this.#network.clock
    clock.after(first.atMs - clock.now(), this.#deliver)
  }

  /** Sends one segment, and pauses if that has filled a queue. */
  #depart(limiters: readonly BandwidthLimiter[]): void {
    const { clock } = this.#network
    const nowMs = clock.now()
    const restBytes = sizeOf(this.#unsent[0]!) - this.#departedBytes
    let bytes = restBytes
    for (const { bytesPerMs } of limiters)
      bytes = Math.min(bytes, Math.max(PACKET_BYTES, Math.ceil(bytesPerMs * SEGMENT_MS)))
    let crossedAtMs = nowMs
    let pauseMs = 0
    for (const limiter of limiters) {
      const atMs = limiter.take(bytes, nowMs)
      crossedAtMs = Math.max(crossedAtMs, atMs)
      pauseMs = Math.max(pauseMs, atMs - nowMs - limiter.queueMs)
    }
    const item = bytes === restBytes ? this.#unsent.shift() : undefined
    this.#departedBytes = item === undefined ? this.#departedBytes + bytes : 0
    this.#lastAtMs = Math.max(this.#lastAtMs, crossedAtMs + this.#network.delayMs(this.link))
    this.#inFlight.push({ item, bytes, atMs: this.#lastAtMs })
    if (pauseMs === 0) return
    this.#isPacing = true
    clock.after(pauseMs, () => {
      this.#isPacing = false
      this.resume()
    })
  }

  readonly #deliver = (): void => {
    this.#isScheduled = false
    const first = this.#inFlight[0]
    if (first === undefined || isBlocked(this.link, first.bytes)) return
    if (first.atMs <= this.#network.clock.now()) {
      this.#inFlight.shift()
      this.arrivedBytes += first.bytes
      this.#pendingBytes -= first.bytes
      if (this.#buffered.length > 0) this.#refillSendBuffer()
      if (first.item !== undefined) this.#arrive(first.item)
    }
    this.resume()
  }

  #arrive(item: Item): void {
    if (item.kind === 'data') {
      const { sent, payload } = item
      const isUnchanged = sent === undefined || Buffer.compare(sent, payload as Uint8Array) === 0
      assert(isUnchanged, 'a frame is not modified after it is sent')
    }
    this.#network.note(this.link, item)
    this.onArrival(item)
    if (item.kind === 'close') this.#network.forget(this)
  }

  #refillSendBuffer(): void {
    const before = this.bufferedAmount
    const bytesMax = this.#sendBufferBytes()
    while (this.#buffered.length > 0 && this.#pendingBytes - this.bufferedAmount + this.#buffered[0]! <= bytesMax)
      this.bufferedAmount -= this.#buffered.shift()!
    if (this.bufferedAmount < before) this.#network.clock.defer(this.onSent)
  }

  #sendBufferBytes(): number {
    let bytes = SEND_BUFFER_BYTES_MAX
    for (const { sendBufferBytes } of limitersOf(this.link)) bytes = Math.min(bytes, sendBufferBytes)
    return bytes
  }
}

function isBlocked(link: Link, bytes = 0): boolean {
  return link.blocked || link.to.isPaused || (link.dropsLarge && bytes >= PACKET_BYTES)
}

function limiterOf(bytesPerMs: number, queues: QueueLimits): BandwidthLimiter | undefined {
  return Number.isFinite(bytesPerMs) ? new BandwidthLimiter(bytesPerMs, queues) : undefined
}

function limitersOf({ from, limiter, to }: Link): readonly BandwidthLimiter[] {
  if ((from.egress ?? limiter ?? to.ingress) === undefined) return NO_LIMITERS
  return [from.egress, limiter, to.ingress].filter((one) => one !== undefined)
}

function sizeOf(item: Item): number {
  return item.kind === 'data' && item.payload instanceof Uint8Array ? item.payload.length : 0
}
