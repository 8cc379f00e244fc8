import { WebSocket } from 'ws'

const SAMPLING_MICROS = 250

/** The inspector of a node that was started with `--inspect=127.0.0.1:0`. */
export class Profiler {
  #nextId = 1
  #waiting = new Map()

  static async of(node) {
    const address = /Debugger listening on (ws:\/\/\S+)/.exec(node.log(1000))?.[1]
    if (address === undefined) throw new Error(`${node.name} has no inspector`)
    const profiler = new Profiler(new WebSocket(address, { maxPayload: 1 << 30, perMessageDeflate: false }))
    await profiler.#open()
    return profiler
  }

  constructor(socket) {
    this.socket = socket
  }

  async #open() {
    await new Promise((resolve, reject) => this.socket.once('open', resolve).once('error', reject))
    this.socket.on('message', (data) => {
      const { id, result } = JSON.parse(data)
      this.#waiting.get(id)?.(result)
      this.#waiting.delete(id)
    })
    await this.#call('Profiler.enable')
    await this.#call('Profiler.setSamplingInterval', { interval: SAMPLING_MICROS })
  }

  #call(method, params) {
    const id = this.#nextId++
    this.socket.send(JSON.stringify({ id, method, params }))
    return new Promise((resolve) => this.#waiting.set(id, resolve))
  }

  start() {
    return this.#call('Profiler.start')
  }

  async stop() {
    return (await this.#call('Profiler.stop')).profile
  }

  close() {
    this.socket.close()
  }
}
