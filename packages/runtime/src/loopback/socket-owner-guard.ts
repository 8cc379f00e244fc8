import type { Socket } from 'node:net'
import { CordilleraError, type Logger, type LoopbackAcceptor, type LoopbackGuard } from '@cordillera/base'
import { messageOf } from '../errors.js'
import { type Connection, SocketList, type SocketOwner } from './socket-list.js'

/** A row that one read has skipped is hardly ever skipped again. */
const READS_MAX = 3

const RULE = 'without TLS, a node serves only its own Unix user and root'
const REMEDY = 'start the node with --tls-dir for logins, or with --insecure to let everybody in'
const OTHER_USER = new CordilleraError('PERMISSION_DENIED', {
  detail: `${RULE}. Run this client or proxy as that user, or ${REMEDY}`,
})
const UNKNOWN_USER = new CordilleraError('PERMISSION_DENIED', {
  detail: `${RULE}, and it cannot tell who owns this connection. Keep it open until the answer, or ${REMEDY}`,
})

/** A connection that waits for its check. */
interface Check extends Connection {
  readonly socket: Socket
  readonly onChecked: () => void
  reads: number
}

/** Implements {@link LoopbackGuard} for all ports of a process, with one read at a time (0031). */
export class SocketOwnerGuard implements LoopbackGuard<Socket> {
  readonly #list: Pick<SocketList, 'findOwners' | 'close'>
  readonly #logger: Logger
  readonly #refusals = new WeakMap<Socket, CordilleraError>()
  /** These wait for the next read, because the running one may have passed their rows. */
  #queue: Check[] = []
  #isReading = false

  /** Resolves to undefined on a system other than Linux. Rejects if Linux hides its list. */
  static async open(logger: Logger, procPath?: string): Promise<SocketOwnerGuard | undefined> {
    if (process.platform !== 'linux') return undefined
    try {
      return new SocketOwnerGuard(await SocketList.open(procPath), logger)
    } catch (cause) {
      if (!['ENOENT', 'EACCES', 'EPERM', 'ERR_ACCESS_DENIED'].includes((cause as { code: string }).code)) throw cause
      const detail = `cannot tell the users of this machine apart: ${messageOf(cause)}. Allow that read, or ${REMEDY}`
      throw new CordilleraError('CONFIG_INVALID', { detail, cause })
    }
  }

  constructor(list: Pick<SocketList, 'findOwners' | 'close'>, logger: Logger) {
    this.#list = list
    this.#logger = logger
  }

  createAcceptor(server: object, onChecked: (socket: Socket) => void): LoopbackAcceptor<Socket> {
    // Early bytes stay in the kernel. `node:http` does not pass this option on to `node:net`.
    Object.assign(server, { pauseOnConnect: true })
    const waiting = new Set<Socket>()
    return {
      get size() {
        return waiting.size
      },
      accept: (socket) => {
        const forget = (): void => void waiting.delete(socket)
        waiting.add(socket.on('error', forget).on('close', forget))
        this.#enqueue(socket, () => {
          forget()
          onChecked(socket.off('error', forget).off('close', forget).resume())
        })
      },
      dropIdle: () => {
        const [oldest] = waiting
        return oldest !== undefined && waiting.delete(oldest.destroy())
      },
      close: () => {
        for (const socket of waiting) socket.destroy()
      },
    }
  }

  refusalOf(socket: Socket): CordilleraError | undefined {
    return this.#refusals.get(socket)
  }

  /** Call it once the acceptors are closed. */
  close(): Promise<void> {
    return this.#list.close()
  }

  #enqueue(socket: Socket, onChecked: () => void): void {
    const { localAddress, localPort, remoteAddress, remotePort } = socket
    // A connection that was reset has no remote end.
    if (!localAddress || !localPort || !remoteAddress || !remotePort) {
      socket.destroy()
      return
    }
    this.#queue.push({ socket, onChecked, localAddress, localPort, remoteAddress, remotePort, reads: 0 })
    if (!this.#isReading) void this.#readWhileQueued()
  }

  async #readWhileQueued(): Promise<void> {
    this.#isReading = true
    while (this.#queue.length > 0) {
      const checks = this.#queue.filter(({ socket }) => !socket.destroyed)
      this.#queue = []
      try {
        const owners = await this.#list.findOwners(checks)
        for (const check of checks) {
          const owner = owners.get(check)
          if (owner === undefined && ++check.reads < READS_MAX) this.#queue.push(check)
          else this.#finish(check, owner ?? 'unknown')
        }
      } catch (error) {
        // A refusal would be final, but after a lost connection a client tries again.
        const open = checks.filter(({ socket }) => !socket.destroyed)
        if (open.length > 0) this.#logger.warn('socket-list-unreadable', { error: messageOf(error) })
        for (const { socket } of open) socket.destroy()
      }
    }
    this.#isReading = false
  }

  #finish({ socket, onChecked }: Check, owner: SocketOwner): void {
    if (socket.destroyed) return
    if (owner === 'unknown') this.#refusals.set(socket, UNKNOWN_USER)
    else if (owner !== 0 && owner !== process.geteuid!()) this.#refusals.set(socket, OTHER_USER)
    // After a reset, the request can still be read, but the row may be that of a newer connection
    // from the same port. An empty write sends nothing, and fails in that case.
    socket.write('', (error) => {
      if (!error && !socket.destroyed) onChecked()
    })
  }
}
