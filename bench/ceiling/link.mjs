/**
 * Sends all messages of one event-loop turn in one write. A message is `u32 length, u8 kind, u32
 * number, body`.
 */
const KINDS = ['hello', 'put', 'done', 'append', 'copied']
const HEAD_BYTES = 9

export class Link {
  #socket
  #onMessage
  /** @type {Buffer[]} */
  #outgoing = []
  /** An incomplete message. @type {Buffer | undefined} */
  #partial

  constructor(socket, onMessage) {
    this.#socket = socket.setNoDelay(true)
    this.#onMessage = onMessage
    socket.on('error', () => {}).on('data', (chunk) => this.#read(chunk))
  }

  send(kind, number, body) {
    const head = Buffer.allocUnsafe(HEAD_BYTES)
    head.writeUInt32LE(HEAD_BYTES + (body?.length ?? 0), 0)
    head[4] = KINDS.indexOf(kind)
    head.writeUInt32LE(number, 5)
    if (this.#outgoing.length === 0) setImmediate(() => this.#flush())
    this.#outgoing.push(head)
    if (body !== undefined) this.#outgoing.push(body)
  }

  #flush() {
    this.#socket.write(Buffer.concat(this.#outgoing))
    this.#outgoing = []
  }

  #read(chunk) {
    const bytes = this.#partial === undefined ? chunk : Buffer.concat([this.#partial, chunk])
    let at = 0
    while (bytes.length - at >= 4 && bytes.length - at >= bytes.readUInt32LE(at)) {
      const end = at + bytes.readUInt32LE(at)
      this.#onMessage(this, KINDS[bytes[at + 4]], bytes.readUInt32LE(at + 5), bytes.subarray(at + HEAD_BYTES, end))
      at = end
    }
    this.#partial = at === bytes.length ? undefined : bytes.subarray(at)
  }
}
