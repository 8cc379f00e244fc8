import { once } from 'node:events'
import { connect, createServer } from 'node:net'

/** TCP proxies on loopback that delay every byte, in both directions. */
export class DelayedLinks {
  #delayMs
  #servers = []

  constructor(roundTripMs) {
    this.#delayMs = roundTripMs / 2
  }

  /** Resolves to the port of a new proxy for `port`. */
  async proxy(port) {
    const server = createServer({ noDelay: true }, (near) => {
      const far = connect({ host: '127.0.0.1', port, noDelay: true })
      this.#forward(near, far)
      this.#forward(far, near)
    })
    this.#servers.push(server)
    await once(server.listen(0, '127.0.0.1'), 'listening')
    return /** @type {import('node:net').AddressInfo} */ (server.address()).port
  }

  /** Timers of the same length fire in order, so the bytes keep theirs. */
  #forward(from, to) {
    from.on('data', (chunk) => setTimeout(() => to.write(chunk), this.#delayMs))
    from.on('close', () => setTimeout(() => to.destroy(), this.#delayMs))
    from.on('error', () => {})
  }

  close() {
    for (const server of this.#servers) server.close()
  }
}
