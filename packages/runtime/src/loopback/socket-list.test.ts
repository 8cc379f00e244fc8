import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { endianness, tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, expect, onTestFinished, test } from 'vitest'
import { type Connection, SocketList } from './socket-list.js'

const V4 = '0100007F'
const MAPPED = `0000000000000000FFFF0000${V4}`
const V6 = '00000000000000000000000001000000'

/** The row of a client at `port` that is connected to port 7070. */
function row(host: string, port: number, { state = '01', uid = 1_000, inode = 77 } = {}): string {
  const ends = `${host}:${port.toString(16).toUpperCase().padStart(4, '0')} ${host}:1B9E`
  return `   4: ${ends} ${state} 00000000:00000000 00:00000000 00000000 ${String(uid).padStart(5)}        0 ${inode} 1 0 20 4 30 10 -1\n`
}

/** Looks the clients at `ports` up in a copy of `/proc` that holds `files`. */
async function ownersIn(files: Record<string, string>, ports: number[], host = '127.0.0.1') {
  const proc = mkdtempSync(join(tmpdir(), 'cordillera-proc-'))
  onTestFinished(() => rmSync(proc, { recursive: true }))
  mkdirSync(join(proc, 'self/net'), { recursive: true })
  for (const [name, text] of Object.entries({ 'net/tcp': '', ...files })) writeFileSync(join(proc, 'self', name), text)
  const connections = ports.map(
    (remotePort): Connection => ({ localAddress: host, localPort: 7_070, remoteAddress: host, remotePort }),
  )
  const list = await SocketList.open(proc)
  const owners = await list.findOwners(connections).finally(() => list.close())
  return connections.map((connection) => owners.get(connection))
}

describe.skipIf(endianness() !== 'LE')('rows of a little-endian kernel', () => {
  test('only an open socket has an owner, also if it has closed its sending side', async () => {
    const rows = [
      row(V4, 1),
      row(V4, 2, { state: '04' }),
      row(V4, 3, { state: '05' }),
      row(V4, 4, { state: '05', uid: 0, inode: 0 }),
      row(V4, 5, { state: '06', uid: 0, inode: 0 }),
      row(V4, 6, { state: '02' }),
    ]
    const owners = await ownersIn({ 'net/tcp': rows.join('') }, [1, 2, 3, 4, 5, 6, 7])
    expect(owners).toEqual([1_000, 1_000, 1_000, 'unknown', undefined, undefined, undefined])
  })

  test("the node's own end of a connection is not taken for the client's", async () => {
    const ownEnd = row(V4, 1).replace(/(\S+:0001) (\S+)/, '$2 $1')
    expect(await ownersIn({ 'net/tcp': ownEnd }, [1])).toEqual([undefined])
  })

  test('either end may be an IPv6 socket', async () => {
    const files = { 'net/tcp': row(V4, 1, { uid: 1 }), 'net/tcp6': row(MAPPED, 2, { uid: 2 }) + row(V6, 1, { uid: 3 }) }
    expect(await ownersIn(files, [1, 2])).toEqual([1, 2])
    expect(await ownersIn(files, [1, 2], '::ffff:127.0.0.1')).toEqual([1, 2])
    expect(await ownersIn(files, [1, 2], '::1')).toEqual([3, undefined])
  })

  test('no row is lost between the parts of a long list', async () => {
    const ports = Array.from({ length: 12_000 }, (_, i) => i + 1)
    const rows = ports.map((port) => row(V4, port, { uid: port }))
    expect(await ownersIn({ 'net/tcp': rows.join('') }, ports)).toEqual(ports)
  })

  test('the id that stands for all unmapped users of a namespace names nobody', async () => {
    const files = { 'net/tcp': row(V4, 1, { uid: 65_534 }) }
    expect(await ownersIn({ ...files, uid_map: '  0  0  4294967295\n' }, [1])).toEqual([65_534])
    expect(await ownersIn({ ...files, uid_map: '  65534  1000  1\n' }, [1])).toEqual(['unknown'])
  })
})
