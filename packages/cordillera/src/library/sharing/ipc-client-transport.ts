import type { Socket } from 'node:net'
import { type Clock, CordilleraError, type NodeId, sleep } from '@cordillera/base'
import type { NodeIdentity, Transport, TransportHandlers } from '@cordillera/rpc'
import { FrameSocket } from './frame-socket.js'
import { encodeHello, type Hello, NO_IDENTITY, tryDecodeHello } from './local-hello.js'

export interface IpcClientTransportDeps {
  readonly clock: Clock
  /** How long a busy owner may take to answer the first greeting. */
  readonly greetingMs: number
  /** Resolves to undefined if there is no owner right now, and rejects if there will be none. */
  tryReachOwner(): Promise<Socket | undefined>
  /** Called before any reply of that owner. */
  onOwner(hello: Hello): void
  onHeard(): void
  onFatal(error: unknown): void
}

/** A local dial is cheap, and all operations wait until the sharer has found the next owner. */
export const REDIAL_MS = 20

/** Keeps one connection to whichever process owns the directory. It ignores all addresses. */
export class IpcClientTransport implements Transport {
  readonly #deps: IpcClientTransportDeps
  #handlers!: TransportHandlers
  #frames: FrameSocket | undefined
  #isUp = false
  #isClosed = false

  constructor(deps: IpcClientTransportDeps) {
    this.#deps = deps
  }

  async start(handlers: TransportHandlers): Promise<void> {
    this.#handlers = handlers
  }

  identify(identity: NodeIdentity): void {
    void this.#stayConnected(identity)
  }

  setPeers(): void {}

  send(_owner: NodeId, frame: Uint8Array): boolean {
    return this.#isUp && this.#frames!.send(frame)
  }

  disconnect(): void {
    this.#frames?.close()
  }

  /** Only serves the client's first greeting. Later ones would look for an address that moved. */
  async sendOneShot(_address: string, question: Uint8Array): Promise<Uint8Array> {
    let answer: Uint8Array | undefined
    const frames = this.#frames === undefined ? await this.#tryDial() : undefined
    if (frames !== undefined) {
      const timer = this.#deps.clock.after(this.#deps.greetingMs, () => frames.close())
      await this.#converse(frames, NO_IDENTITY, () => {
        frames.onFrame = (frame) => {
          answer = frame
          frames.close()
        }
        frames.send(question)
      })
      timer.cancel()
    }
    if (answer === undefined) throw new CordilleraError('UNAVAILABLE', { detail: 'the owner does not answer' })
    return answer
  }

  async close(): Promise<void> {
    this.#isClosed = true
    this.disconnect()
  }

  /** Waits for a blocked owner without a timeout. No other process could take its place. */
  async #stayConnected(identity: NodeIdentity): Promise<void> {
    for (; !this.#isClosed; await sleep(this.#deps.clock, REDIAL_MS)) {
      const frames = await this.#tryDial()
      if (frames === undefined) continue
      this.#frames = frames
      let owner: NodeId = 0
      await this.#converse(frames, identity, (hello) => {
        owner = hello.nodeId
        this.#deps.onOwner(hello)
        this.#isUp = true
        frames.onFrame = (frame) => {
          this.#deps.onHeard()
          this.#handlers.onFrame(owner, frame)
        }
        this.#handlers.onUp(owner, hello.incarnation)
      })
      this.#isUp = false
      if (owner !== 0) this.#handlers.onDown(owner)
    }
  }

  async #tryDial(): Promise<FrameSocket | undefined> {
    const socket = await this.#deps.tryReachOwner().catch(this.#deps.onFatal)
    if (this.#isClosed) socket?.destroy()
    return socket?.destroyed === false ? new FrameSocket(socket) : undefined
  }

  /** Exchanges hellos, and resolves when the connection has ended. */
  #converse(frames: FrameSocket, identity: NodeIdentity, onHello: (owner: Hello) => void): Promise<unknown> {
    frames.onFrame = (frame) => {
      const owner = tryDecodeHello(frame)
      if (owner !== undefined && (identity === NO_IDENTITY || owner.clusterId === identity.clusterId)) onHello(owner)
      else frames.close()
    }
    frames.send(encodeHello(identity))
    return new Promise((resolve) => frames.socket.on('close', resolve))
  }
}
