import { Buffer } from 'node:buffer'
import { assert, type Clock, type Random } from '@cordillera/base'
import type { Trace } from './trace.js'

interface VirtualNetworkOptions {
  readonly clock: Clock
  readonly random: Random
  readonly trace: Trace | undefined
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

/** The route from one host to another, which all their connections share. */
interface Link {
  readonly name: string
  readonly from: string
  readonly to: string
  blocked: boolean
  extraMs: number
  bytesPerMs: number
}

const HEALTHY = { blocked: false, extraMs: 0, bytesPerMs: Number.POSITIVE_INFINITY }

/**
 * Connects hosts as TCP does: messages arrive in order and at most once. A blocked link delays
 * messages, and a reset drops them. All delays derive from the seed.
 */
export class VirtualNetwork {
  readonly clock: Clock
  readonly #random: Random
  readonly #trace: Trace | undefined
  readonly #delays: Delays
  readonly #hosts = new Map<string, VirtualHost>()
  readonly #links = new Map<string, Link>()
  readonly #pipes = new Set<Pipe>()

  constructor(options: VirtualNetworkOptions) {
    this.clock = options.clock
    this.#random = options.random
    this.#trace = options.trace
    this.#delays = options.delays ?? defaultDelays
  }

  /** Returns the host at the address, creating it if needed. */
  host(address: string): VirtualHost {
    let host = this.#hosts.get(address)
    if (host === undefined) {
      host = new VirtualHost(this, address)
      this.#hosts.set(address, host)
    }
    return host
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

  /** Limits the bandwidth of each connection in one direction. */
  narrow(from: string, to: string, bytesPerMs: number): void {
    this.#link(from, to).bytesPerMs = bytesPerMs
  }

  /** Resets all connections between two hosts. Messages in flight are lost. */
  reset(a: string, b: string): void {
    for (const pipe of [...this.#pipes]) {
      const { from, to } = pipe.link
      if ((from === a && to === b) || (from === b && to === a)) pipe.reset()
    }
  }

  heal(): void {
    for (const link of this.#links.values()) Object.assign(link, HEALTHY)
    this.resume()
  }

  isBlocked(link: Link): boolean {
    return link.blocked || this.#hosts.get(link.to)?.isPaused === true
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

  pipe(from: string, to: string): Pipe {
    const pipe = new Pipe(this, this.#link(from, to))
    this.#pipes.add(pipe)
    return pipe
  }

  forget(pipe: Pipe): void {
    this.#pipes.delete(pipe)
  }

  note(link: Link, item: Item): void {
    if (this.#trace === undefined) return
    this.#trace.noteTime(this.clock.now())
    this.#trace.noteText(link.name)
    if (item.kind === 'parcel' && item.payload instanceof Uint8Array) this.#trace.noteBytes(item.payload)
    else this.#trace.noteText(item.kind)
  }

  #link(from: string, to: string): Link {
    const name = `${from}>${to}`
    let link = this.#links.get(name)
    if (link === undefined) {
      link = { name, from, to, ...HEALTHY }
      this.#links.set(name, link)
    }
    return link
  }
}

/** A machine's network interface: its address, its listener and its open sockets. */
export class VirtualHost {
  readonly network: VirtualNetwork
  readonly address: string
  readonly sockets = new Set<VirtualSocket>()
  isPowered = true
  isPaused = false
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
    const socket = new VirtualSocket(this, there)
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

  onDial(inward: Pipe, outward: Pipe): void {
    if (!this.isPowered) return
    if (this.#accept === undefined) {
      outward.push({ kind: 'refused' })
      return
    }
    const socket = new VirtualSocket(this, outward)
    inward.onArrival = (item) => socket.onArrival(item)
    outward.push({ kind: 'accepted' })
    this.#accept(socket)
  }
}

/** One end of a connection. It makes no callbacks once it is closed. */
export class VirtualSocket {
  readonly #host: VirtualHost
  readonly #outward: Pipe
  #state: 'open' | 'closed' | 'forgotten' = 'open'
  onConnected: () => void = () => {}
  onMessage: (payload: Payload) => void = () => {}
  onClose: (why: 'refused' | 'closed') => void = () => {}

  constructor(host: VirtualHost, outward: Pipe) {
    this.#host = host
    this.#outward = outward
    host.sockets.add(this)
  }

  get isOpen(): boolean {
    return this.#state === 'open'
  }

  get queuedBytes(): number {
    return this.#outward.bytes
  }

  send(payload: Payload): void {
    if (!this.isOpen) return
    const isBytes = payload instanceof Uint8Array
    const copy = isBytes ? Buffer.from(payload) : payload
    this.#outward.push({ kind: 'parcel', payload: copy, sent: isBytes ? payload : undefined })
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
      if (this.#state === 'forgotten' && item.kind === 'parcel' && this.#host.isPowered) {
        this.#state = 'closed'
        this.#outward.push({ kind: 'close' })
      }
      return
    }
    switch (item.kind) {
      case 'accepted':
        this.onConnected()
        break
      case 'parcel':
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
  | { readonly kind: 'parcel'; readonly payload: Payload; readonly sent: Uint8Array | undefined }

/** One direction of one connection. */
class Pipe {
  readonly link: Link
  onArrival: (item: Item) => void = () => {}
  readonly #network: VirtualNetwork
  #queue: { readonly item: Item; readonly atMs: number }[] = []
  #isScheduled = false
  #lastAtMs = 0
  /** The time when all queued bytes will have left the sender. */
  #freeAtMs = 0
  /** Bytes in flight. */
  bytes = 0

  constructor(network: VirtualNetwork, link: Link) {
    this.#network = network
    this.link = link
  }

  push(item: Item): void {
    const bytes = item.kind === 'parcel' ? sizeOf(item.payload) : 0
    const { clock } = this.#network
    this.#freeAtMs = Math.max(this.#freeAtMs, clock.now()) + bytes / this.link.bytesPerMs
    this.#lastAtMs = Math.max(this.#lastAtMs, this.#freeAtMs + this.#network.delayMs(this.link))
    this.#queue.push({ item, atMs: this.#lastAtMs })
    this.bytes += bytes
    this.resume()
  }

  clear(): void {
    this.#queue = []
    this.#lastAtMs = 0
    this.#freeAtMs = 0
    this.bytes = 0
  }

  reset(): void {
    this.clear()
    this.push({ kind: 'close' })
  }

  resume(): void {
    const first = this.#queue[0]
    if (first === undefined || this.#isScheduled || this.#network.isBlocked(this.link)) return
    this.#isScheduled = true
    const clock = this.#network.clock
    clock.after(first.atMs - clock.now(), this.#deliver)
  }

  readonly #deliver = (): void => {
    this.#isScheduled = false
    const first = this.#queue[0]
    if (first === undefined || this.#network.isBlocked(this.link)) return
    if (first.atMs <= this.#network.clock.now()) {
      this.#queue.shift()
      const { item } = first
      if (item.kind === 'parcel') {
        this.bytes -= sizeOf(item.payload)
        const { sent, payload } = item
        const isUnchanged = sent === undefined || Buffer.compare(sent, payload as Uint8Array) === 0
        assert(isUnchanged, 'a frame is not modified after it is sent')
      }
      this.#network.note(this.link, item)
      this.onArrival(item)
      if (item.kind === 'close') this.#network.forget(this)
    }
    this.resume()
  }
}

function sizeOf(payload: Payload): number {
  return payload instanceof Uint8Array ? payload.length : 0
}
