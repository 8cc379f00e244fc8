import { Buffer } from 'node:buffer'
import { readv } from 'node:fs'
import { type FileHandle, open, readFile } from 'node:fs/promises'
import { isIPv4 } from 'node:net'
import { endianness } from 'node:os'
import { promisify } from 'node:util'

/** A connection, as the socket that accepted it names its ends. */
export interface Connection {
  readonly localAddress: string
  readonly localPort: number
  readonly remoteAddress: string
  readonly remotePort: number
}

/** A user id, or `unknown` for a socket that is closed or whose user has no id in our namespace. */
export type SocketOwner = number | 'unknown'

/**
 * The kernel returns at most a page of the list for each buffer, and stops at the first buffer that
 * it cannot fill. One call with many small buffers therefore replaces hundreds with a large one,
 * each of which would wait for a turn of the event loop.
 */
const BUFFER_BYTES = 2_048
/** About 3,500 rows, so that searching them does not hold up the event loop. */
const BUFFERS = 256

/**
 * Captures the two ends, the user id and the inode of a socket that is established (state 01), or
 * has closed its sending side (04 and 05). It starts at the state to skip other rows quickly.
 */
const ROW = / 0[145] (?<=(\S+ \S+) .. )\S+ \S+ \S+ +(\d+) +\d+ (\d+) /g
const IPV4_MAPPED = '::ffff:'

/** Replaces `file.readv`, which does not work on these files under Yarn's Plug'n'Play. */
const readBuffers = promisify(readv)

/**
 * The TCP sockets of this network namespace, as Linux lists them (`proc_net(5)`). The files stay
 * open, so that a shortage of descriptors locks nobody out.
 */
export class SocketList {
  readonly #ipv4: FileHandle
  /** Undefined if the kernel has no IPv6. */
  readonly #ipv6: FileHandle | undefined
  readonly #unmappedUid: number | undefined
  readonly #bytes = Buffer.allocUnsafeSlow(BUFFERS * BUFFER_BYTES)
  readonly #buffers = Array.from({ length: BUFFERS }, (_, i) =>
    this.#bytes.subarray(i * BUFFER_BYTES, (i + 1) * BUFFER_BYTES),
  )

  static async open(procPath = '/proc'): Promise<SocketList> {
    const unmappedUid = await readUnmappedUid(procPath)
    const ipv4 = await open(`${procPath}/self/net/tcp`)
    try {
      return new SocketList(ipv4, await open(`${procPath}/self/net/tcp6`).catch(ignoreMissing), unmappedUid)
    } catch (error) {
      await ipv4.close()
      throw error
    }
  }

  private constructor(ipv4: FileHandle, ipv6: FileHandle | undefined, unmappedUid: number | undefined) {
    this.#ipv4 = ipv4
    this.#ipv6 = ipv6
    this.#unmappedUid = unmappedUid
  }

  /**
   * Finds the owners of the remote ends. The kernel can skip a row while the list changes, so a
   * connection that is missing from the result may still exist. Calls must not overlap.
   */
  async findOwners(connections: readonly Connection[]): Promise<Map<Connection, SocketOwner>> {
    const owners = new Map<Connection, SocketOwner>()
    const overIpv4 = connections.filter(({ remoteAddress }) => isIPv4(toIpv4(remoteAddress)))
    await this.#search(this.#ipv4, overIpv4, (address) => ipv4Bytes(toIpv4(address)), owners)
    // An IPv6 socket can connect to an IPv4 address too, as those of Java do.
    const others = connections.filter((connection) => !owners.has(connection))
    if (this.#ipv6 !== undefined) await this.#search(this.#ipv6, others, ipv6Bytes, owners)
    return owners
  }

  async close(): Promise<void> {
    await Promise.all([this.#ipv4.close(), this.#ipv6?.close()])
  }

  async #search(
    file: FileHandle,
    connections: readonly Connection[],
    bytesOf: (address: string) => Buffer,
    owners: Map<Connection, SocketOwner>,
  ): Promise<void> {
    const wanted = Map.groupBy(connections, ({ remoteAddress, remotePort, localAddress, localPort }) => {
      return `${formatEnd(bytesOf(remoteAddress), remotePort)} ${formatEnd(bytesOf(localAddress), localPort)}`
    })
    let partialRow = ''
    for (let position = 0; wanted.size > 0;) {
      const { bytesRead } = await readBuffers(file.fd, this.#buffers, position)
      if (bytesRead === 0) return
      position += bytesRead
      const text = partialRow + this.#bytes.toString('latin1', 0, bytesRead)
      partialRow = text.slice(text.lastIndexOf('\n') + 1)
      for (const [, ends, uid, inode] of text.matchAll(ROW)) {
        // A closed socket has no inode, and may be listed as root's whoever owned it.
        const isKnown = inode !== '0' && Number(uid) !== this.#unmappedUid
        for (const connection of wanted.get(ends!) ?? []) owners.set(connection, isKnown ? Number(uid) : 'unknown')
        wanted.delete(ends!)
      }
    }
  }
}

/** In a user namespace, all users without a mapping appear under one id (`user_namespaces(7)`). */
async function readUnmappedUid(procPath: string): Promise<number | undefined> {
  const map = await readFile(`${procPath}/self/uid_map`, 'latin1').catch(ignoreMissing)
  if (map === undefined || /^\s*0\s+0\s+4294967295\s*$/.test(map)) return undefined
  return Number((await readFile(`${procPath}/sys/kernel/overflowuid`, 'latin1').catch(ignoreMissing)) ?? 65_534)
}

function ignoreMissing(error: NodeJS.ErrnoException): undefined {
  if (error.code !== 'ENOENT') throw error
}

/** The kernel prints an address as 32-bit words in the byte order of the processor. */
function formatEnd(address: Buffer, port: number): string {
  const words = endianness() === 'LE' ? address.swap32() : address
  return `${words.toString('hex')}:${port.toString(16).padStart(4, '0')}`.toUpperCase()
}

function toIpv4(address: string): string {
  return address.startsWith(IPV4_MAPPED) ? address.slice(IPV4_MAPPED.length) : address
}

function ipv4Bytes(address: string): Buffer {
  return Buffer.from(address.split('.').map(Number))
}

function ipv6Bytes(address: string): Buffer {
  const mapped = isIPv4(address) ? IPV4_MAPPED + address : address.replace(/%.*/, '')
  // A URL spells the IPv4 part of an address in hexadecimal too.
  const halves = new URL(`http://[${mapped}]`).hostname.slice(1, -1).split('::')
  const [head = '', tail = ''] = halves.map((half) =>
    half
      .split(':')
      .map((group) => group.padStart(4, '0'))
      .join(''),
  )
  return Buffer.from(head + tail.padStart(32 - head.length, '0'), 'hex')
}
