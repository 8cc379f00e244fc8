import type { Socket } from 'node:net'
import {
  type Clock,
  CordilleraError,
  type IdleTimers,
  isClientId,
  MemoryBudget,
  type NodeId,
  type Timer,
} from '@cordillera/base'
import { ClientMemoryBudget, type NodeIdentity, type Transport, type TransportHandlers } from '@cordillera/rpc'
import { allowExit } from './allow-exit.js'
import { FrameSocket } from './frame-socket.js'
import { encodeHello, NO_IDENTITY, tryDecodeHello } from './local-hello.js'
import { IpcListener } from './local-socket.js'

/** The node wakes at this interval anyway. */
const SOCKET_REQUEST_CHECK_MS = 100
/** Each check may pause the sharers, but a rarer one would delay the owner's exit. */
const EXIT_CHECK_MS = 1_000

/** The transport of a standalone node. It has no peers, only clients that share its directory. */
export class IpcServerTransport implements Transport {
  readonly clientBudget: ClientMemoryBudget
  readonly #clock: Clock
  readonly #skipsSyncs: boolean
  readonly #sockets = new Set<FrameSocket>()
  readonly #clients = new Map<NodeId, FrameSocket>()
  #handlers!: TransportHandlers
  #identity = NO_IDENTITY
  #listener: IpcListener | undefined
  #timers: Timer[] = []

  constructor(clock: Clock, budgetBytes: number, skipsSyncs = false) {
    this.clientBudget = new ClientMemoryBudget(clock, new MemoryBudget(clock, budgetBytes))
    this.#clock = clock
    this.#skipsSyncs = skipsSyncs
  }

  /** Starts to serve the other processes that open the directory. */
  share(path: string, idleTimers: IdleTimers): void {
    const listener = new IpcListener(path, (socket) => this.#accept(socket))
    this.#listener = listener
    this.#timers = [
      idleTimers.everyTick(SOCKET_REQUEST_CHECK_MS, () => {
        listener.watchForSocketRequests(idleTimers.isIdle)
        listener.answerSocketRequest()
      }),
      idleTimers.everyTick(EXIT_CHECK_MS, () => void allowExit(this.#sockets, this.#clock)),
    ]
    listener.answerSocketRequest()
  }

  async start(handlers: TransportHandlers): Promise<void> {
    this.#handlers = handlers
  }

  identify(identity: NodeIdentity): void {
    this.#identity = identity
  }

  setPeers(): void {}

  send(client: NodeId, frame: Uint8Array): boolean {
    const account = this.clientBudget.accountOf(client)
    const { length } = frame
    if (!this.#clients.get(client)?.send(frame, () => account?.onSent(length))) return false
    account?.addUnsent(length)
    return true
  }

  disconnect(client: NodeId): void {
    this.#clients.get(client)?.close()
  }

  async sendOneShot(address: string): Promise<Uint8Array> {
    throw new CordilleraError('UNAVAILABLE', { detail: `a standalone node cannot connect to ${address}` })
  }

  async close(): Promise<void> {
    for (const timer of this.#timers) timer.cancel()
    this.#listener?.close()
    for (const frames of this.#sockets) frames.close()
  }

  #accept(socket: Socket): void {
    const frames = new FrameSocket(socket)
    this.#sockets.add(frames)
    socket.on('close', () => this.#sockets.delete(frames))
    frames.onFrame = (frame) => {
      const hello = tryDecodeHello(frame)
      frames.send(encodeHello({ ...this.#identity, skipsSyncs: this.#skipsSyncs }))
      if (hello === undefined) frames.close()
      else if (isClientId(hello.nodeId)) this.#serveClient(frames, hello)
      else this.#serveOneShot(frames)
    }
  }

  #serveOneShot(frames: FrameSocket): void {
    frames.onFrame = (question) => {
      this.#handlers.onOneShot(question).then(
        (answer) => frames.send(answer),
        () => frames.close(),
      )
    }
  }

  #serveClient(frames: FrameSocket, { nodeId: client, incarnation }: NodeIdentity): void {
    this.#drop(client)
    this.#clients.set(client, frames)
    const { socket } = frames
    const account = this.clientBudget.open(client, undefined, (isPaused) =>
      isPaused ? socket.pause() : socket.resume(),
    )
    socket.prependListener('data', (chunk: Buffer) => account.onBytes(chunk.length))
    frames.onFrame = (frame) => {
      account.onFrameComplete()
      this.#handlers.onFrame(client, frame)
    }
    frames.socket.on('close', () => {
      if (this.#clients.get(client) === frames) this.#drop(client)
    })
    this.#handlers.onUp(client, incarnation)
  }

  #drop(client: NodeId): void {
    this.disconnect(client)
    this.clientBudget.close(client)
    if (this.#clients.delete(client)) this.#handlers.onDown(client)
  }
}
