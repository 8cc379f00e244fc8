import { once } from 'node:events'
import * as fs from 'node:fs'
import { connect, createServer, type Server, type Socket } from 'node:net'
import { join } from 'node:path'
import { RUN, SHARING, systemRandom } from '@cordillera/runtime'

/**
 * A process creates this file to ask the owner for a socket. The owner waits for that, because
 * `fs.cp` and other backup tools fail on a directory that contains a socket.
 */
/** Another process creates this file to ask the owner for a socket. */
const SOCKET_REQUEST = join(RUN, 'knock')
/** The lowest limit of all platforms. Node.js may silently truncate a longer path. */
const SOCKET_PATH_BYTES_MAX = 103
const IS_WINDOWS = process.platform === 'win32'

/** The owner's end of the socket in a data directory. It never keeps the process alive. */
export class IpcListener {
  readonly #path: string
  readonly #requestPath: string
  readonly #onSocket: (socket: Socket) => void
  #watcher: fs.FSWatcher | undefined
  #listening: { readonly server: Server; readonly file: string } | undefined

  constructor(path: string, onSocket: (socket: Socket) => void) {
    this.#path = path
    this.#requestPath = join(path, SOCKET_REQUEST)
    this.#onSocket = onSocket
  }

  answerSocketRequest(): void {
    if (!fs.existsSync(this.#requestPath)) return
    try {
      fs.unlinkSync(this.#requestPath)
      if (!this.#listening?.server.listening || !fs.existsSync(this.#listening.file)) this.#listen()
    } catch {
      // This must not stop the owner. The other process asks again, and eventually gives up.
    }
  }

  /**
   * Answers socket requests as soon as the file system reports them. Some file systems report
   * nothing, so the owner must still call {@link answerSocketRequest} now and then.
   */
  watchForSocketRequests(isWanted: boolean): void {
    if (isWanted) this.#watcher ??= tryWatch(join(this.#path, RUN), () => this.answerSocketRequest())
    else {
      this.#watcher?.close()
      this.#watcher = undefined
    }
  }

  close(): void {
    this.watchForSocketRequests(false)
    this.#stopListening()
  }

  #stopListening(): void {
    this.#listening?.server.close()
    this.#listening = undefined
  }

  #listen(): void {
    this.#stopListening()
    const directory = join(this.#path, SHARING)
    fs.rmSync(directory, { recursive: true, force: true })
    fs.mkdirSync(directory, { mode: 0o700 })
    // Closing a server deletes its path, so a successor must never use the same name.
    const random = systemRandom()
    const name = `${random.u32().toString(36)}${random.u32().toString(36)}.sock`
    const file = join(directory, name)
    const server = createServer(this.#onSocket).unref()
    server.on('error', () => {})
    this.#listening = { server, file }
    withAddress(directory, name, (path) => server.listen({ path, exclusive: true }))
    if (IS_WINDOWS) fs.writeFileSync(file, '')
    else fs.chmodSync(file, 0o600)
  }
}

/**
 * Connects to the directory's owner, or requests a socket. Throws only if this user lacks the
 * permission.
 */
export async function tryConnect(path: string): Promise<Socket | undefined> {
  const directory = join(path, SHARING)
  try {
    const name = fs.readdirSync(directory).find((entry) => entry.endsWith('.sock'))
    if (name !== undefined) {
      const socket = withAddress(directory, name, (address) => connect(address))
      await once(socket, 'connect')
      return socket.on('error', () => {})
    }
  } catch (error) {
    throwIfForbidden(error)
  }
  await fs.promises.writeFile(join(path, SOCKET_REQUEST), '', { flag: 'wx' }).catch(throwIfForbidden)
  return undefined
}

/**
 * True if the owner has answered a socket request, but has no socket. FAT and exFAT cannot hold
 * one.
 */
export function hasFailedToListen(path: string): boolean {
  try {
    const entries = fs.readdirSync(join(path, SHARING), { withFileTypes: true })
    return !entries.some((entry) => IS_WINDOWS || entry.isSocket())
  } catch {
    return false
  }
}

/** Returns undefined if the directory cannot be watched, for example at the system's limit. */
function tryWatch(directory: string, onChange: () => void): fs.FSWatcher | undefined {
  try {
    // On Windows, libuv can abort the process if a watched path has a short name such as `USER~1`.
    return fs.watch(fs.realpathSync.native(directory), { persistent: false }, onChange).on('error', () => {})
  } catch {
    return undefined
  }
}

function throwIfForbidden(error: unknown): void {
  const { code } = error as NodeJS.ErrnoException
  if (code === 'EACCES' || code === 'EROFS') throw error
}

/** Calls `use` with a short address of the socket. It must bind or connect before it returns. */
function withAddress<T>(directory: string, name: string, use: (address: string) => T): T {
  if (IS_WINDOWS) return use(`\\\\.\\pipe\\cordillera-${name}`)
  if (Buffer.byteLength(join(directory, name)) <= SOCKET_PATH_BYTES_MAX) return use(join(directory, name))
  if (fs.existsSync('/proc/self/fd')) {
    const fd = fs.openSync(directory, 'r')
    try {
      return use(`/proc/self/fd/${fd}/${name}`)
    } finally {
      fs.closeSync(fd)
    }
  }
  const scratch = fs.mkdtempSync('/tmp/cordillera-')
  try {
    fs.symlinkSync(directory, join(scratch, 'link'))
    return use(join(scratch, 'link', name))
  } finally {
    fs.rmSync(scratch, { recursive: true })
  }
}
