import { once } from 'node:events'
import { closeSync, constants, fstatSync, openSync, readdirSync, readlinkSync, realpathSync, statSync } from 'node:fs'
import { createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { crc32 } from 'node:zlib'
import { CordilleraError } from '@cordillera/base'

/** Call exactly once. */
export type Unlock = () => void

/** Takes a `flock` on macOS and BSD. Node.js has no constant for it. */
const O_EXLOCK = 0x20
/** libuv's flags on Windows: nobody else can open the file, and closing it deletes it. */
const [UV_FS_O_EXLOCK, UV_FS_O_TEMPORARY] = [0x1000_0000, 0x40]
/**
 * Releases of Node.js differ in how they pad a shorter name. Bun refuses the full length, so Bun
 * and Node.js see each other's locks only as two containers do.
 */
const SOCKET_NAME_BYTES = process.versions.bun === undefined ? 108 : 107
const SANDBOX_CODES = ['EPERM', 'EACCES', 'EAFNOSUPPORT']

/**
 * Locks an existing directory against other processes, threads and copies of this package, but not
 * against other containers. It creates no file in the directory. The kernel unlocks when the thread
 * ends. See decision 0001.
 *
 * Throws `DIRECTORY_IN_USE`.
 */
export async function lockDirectory(path: string): Promise<Unlock> {
  if (process.platform === 'win32') return lockOnWindows(path)
  const held: Unlock[] = []
  const unlock = (): void => {
    for (const release of held.reverse()) release()
  }
  try {
    const hasFlock = /darwin|bsd/.test(process.platform)
    // While the directory is open, no other one can get its inode number.
    const fd = openSync(path, constants.O_RDONLY | (hasFlock ? O_EXLOCK | constants.O_NONBLOCK : 0))
    held.push(() => closeSync(fd))
    if (process.platform !== 'linux' && process.platform !== 'android') return unlock
    const { dev, ino } = fstatSync(fd, { bigint: true })
    held.push(await bindName(`inode/${dev}/${ino}`))
    // After `rm -rf`, the old owner could otherwise write into a new directory at the same path.
    held.push(await bindName(`path/${nameOfPath(realpathSync.native(path))}`))
    return unlock
  } catch (cause) {
    const { code, syscall } = cause as NodeJS.ErrnoException
    const isTaken = code === 'EADDRINUSE' || code === 'EAGAIN'
    // A sandbox or a network file system may offer no such lock. LevelDB's lock remains.
    if (code === 'ENOTSUP' || (syscall === 'listen' && SANDBOX_CODES.includes(code ?? ''))) return unlock
    unlock()
    throw isTaken ? new CordilleraError('DIRECTORY_IN_USE', { cause }) : cause
  }
}

/**
 * True if any thread of this process has the file open. It does not open the file, because closing
 * it again would drop the process's POSIX lock. Always false on Windows.
 */
export function isOpenInThisProcess(path: string): boolean {
  const file = orUndefined(() => statSync(path, { bigint: true }))
  if (file === undefined) return false
  return (orUndefined(() => readdirSync('/dev/fd')) ?? []).some((fd) => {
    const open = orUndefined(() => fstatSync(Number(fd), { bigint: true }))
    return open?.ino === file.ino && open.dev === file.dev
  })
}

/** Windows locks only files, and a reader must create none in the directory. */
function lockOnWindows(path: string): Unlock {
  const { ino } = statSync(path, { bigint: true })
  // Some RAM disks have no real paths.
  const name = `cordillera-${ino}-${crc32(orUndefined(() => realpathSync.native(path)) ?? path)}.lock`
  try {
    const fd = openSync(join(tmpdir(), name), constants.O_CREAT | UV_FS_O_EXLOCK | UV_FS_O_TEMPORARY)
    return () => closeSync(fd)
  } catch (cause) {
    if ((cause as NodeJS.ErrnoException).code === 'EBUSY') throw new CordilleraError('DIRECTORY_IN_USE', { cause })
    // The temporary directory is unusable. LevelDB's lock remains.
    return () => {}
  }
}

/** Only one socket can have a name in Linux's abstract namespace. This one carries no data. */
async function bindName(name: string): Promise<Unlock> {
  const server = createServer((socket) => socket.destroy()).unref()
  // Without `exclusive`, all workers of `node:cluster` would share the socket.
  server.listen({ path: `\0cordillera/${name}`.padEnd(SOCKET_NAME_BYTES, '/'), exclusive: true })
  // Success shows at once. The event needs `process.nextTick`, which fake timers may have stopped.
  if (!server.listening) await once(server, 'listening')
  server.on('error', () => {})
  return () => void server.close()
}

/** Containers may share a network, and yet mean different directories by the same path. */
function nameOfPath(path: string): string {
  const { dev, ino } = statSync('/', { bigint: true })
  const mounts = orUndefined(() => readlinkSync('/proc/self/ns/mnt'))
  return `${crc32(`${mounts} ${dev} ${ino}`)}/${crc32(path)}/${encodeURI(path).slice(-64)}`
}

function orUndefined<T>(action: () => T): T | undefined {
  try {
    return action()
  } catch {
    return undefined
  }
}
