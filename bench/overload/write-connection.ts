import { connect, type Socket } from 'node:net'

export interface Address {
  host: string
  port: number
}

export interface WriteRequest {
  method: string
  path: string
  body: Buffer
}

interface ConnectionOptions<Tag> extends Address {
  /** Called only once. */
  onConnected: () => void
  /** Called when the connection is free again. `head` is undefined for a 204. */
  onAnswer: (connection: WriteConnection<Tag>, status: number, head: string | undefined) => void
}

/**
 * A minimal keep-alive client that sends one write at a time. It must be cheap, because it shares
 * the CPU with the cluster.
 *
 * It reconnects when the socket closes. A request in flight then ends with status 0 and is not
 * retried.
 */
export class WriteConnection<Tag> {
  /** The caller's data for the request in flight. */
  tag: Tag | undefined
  #address
  #onConnected: (() => void) | undefined
  #onAnswer
  #requestTail
  #socket!: Socket
  #received: Buffer = NOTHING
  #isBusy = false
  #isClosed = false

  constructor({ host, port, onConnected, onAnswer }: ConnectionOptions<Tag>) {
    this.#address = { host, port }
    this.#onConnected = onConnected
    this.#onAnswer = onAnswer
    this.#requestTail = ` HTTP/1.1\r\nhost: ${host}:${port}\r\ncontent-length: `
    this.#connect()
  }

  send({ method, path, body }: WriteRequest) {
    this.#isBusy = true
    const head = `${method} ${path}${this.#requestTail}${body.length}\r\n\r\n`
    this.#socket.cork()
    this.#socket.write(head, 'latin1')
    this.#socket.write(body)
    this.#socket.uncork()
  }

  close() {
    this.#isClosed = true
    this.#socket.destroy()
  }

  #connect() {
    this.#received = NOTHING
    this.#socket = connect({ ...this.#address, noDelay: true }, () => {
      this.#onConnected?.()
      this.#onConnected = undefined
    })
    this.#socket.on('data', (chunk: Buffer) => this.#onData(chunk))
    this.#socket.on('error', () => {}) // "close" follows.
    this.#socket.on('close', () => {
      if (this.#isClosed) return
      setTimeout(() => this.#reconnect(), RECONNECT_MS)
    })
  }

  #reconnect() {
    if (this.#isClosed) return
    this.#connect()
    if (this.#isBusy) this.#answer(0)
  }

  #onData(chunk: Buffer) {
    this.#received = this.#received.length === 0 ? chunk : Buffer.concat([this.#received, chunk])
    const headBytes = this.#received.indexOf(HEAD_END) + HEAD_END.length
    if (headBytes < HEAD_END.length) return
    const status = Number(this.#received.toString('latin1', STATUS_AT, STATUS_AT + 3))
    const head = status === 204 ? undefined : this.#received.toString('latin1', 0, headBytes)
    if (this.#received.length < headBytes + (head === undefined ? 0 : contentLength(head))) return
    this.#received = NOTHING
    if (this.#isBusy) this.#answer(status, head)
  }

  #answer(status: number, head?: string) {
    this.#isBusy = false
    this.#onAnswer(this, status, head)
  }
}

const NOTHING = Buffer.alloc(0)
const HEAD_END = Buffer.from('\r\n\r\n')
/** The length of "HTTP/1.1 ". */
const STATUS_AT = 9
const RECONNECT_MS = 10

function contentLength(head: string) {
  return Number(/^content-length: *(\d+)/im.exec(head)?.[1] ?? 0)
}
