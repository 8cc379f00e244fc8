// Plays the next release, in which a `ttl` is new, on directories that this release has written.
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { PROTOCOL_NEWEST, PROTOCOL_REHEARSAL } from '@cordillera/base'
import { decodeIdentity, IDENTITY_FILE } from '@cordillera/node'
import { beforeEach, expect, it, onTestFinished, vi } from 'vitest'
import type { Cordillera } from '../index.js'
import { freeAddress } from '../testing/free-address.js'
import { scratchPath } from '../testing/scratch-path.js'

/** A copy of the package reaches a database of another copy only through a socket. */
async function loadCopy() {
  vi.resetModules()
  const { LocalProtocolVersion } = await import('@cordillera/base')
  const { WRITE_SINCE } = await import('@cordillera/ranges')
  const { release } = await import('@cordillera/runtime')
  const { open } = await import('./open.js')
  const { connect } = await import('./connect.js')
  const install = (newest: number): void => {
    Object.assign(release, { newest })
    for (const since of [WRITE_SINCE.guard, WRITE_SINCE.steps.add]) Object.assign(since, { ttlMs: newest })
  }
  return { open, connect, install, LocalProtocolVersion }
}

const [one, other] = [await loadCopy(), await loadCopy()]
const PENDING = { code: 'UPGRADE_PENDING' }
const ttl = 60_000
const GATED: Record<string, (db: Cordillera) => Promise<unknown>> = {
  put: (db) => db.put('k', '1', { ttl }),
  add: (db) => db.add('k', 1, { ttl }),
  batch: (db) =>
    db.batch([
      { type: 'del', key: 'j' },
      { type: 'put', key: 'k', value: '1', ttl },
    ]),
  update: (db) => db.update('k', () => '1', { ttl }),
  'idempotent put': (db) => db.put('k', '1', { ttl, idempotencyKey: 'once' }),
  transaction: (db) => db.transaction(async (tx) => tx.put('k', '1', { ttl })),
}

beforeEach(() => {
  for (const copy of [one, other]) copy.install(PROTOCOL_NEWEST)
})

async function opened(db: Cordillera): Promise<Cordillera> {
  onTestFinished(() => db.close())
  await db.open()
  return db
}

/** Creates a directory with this release, and then installs the next one. */
async function oldDirectory(options = {}): Promise<string> {
  const location = scratchPath()
  await (await opened(one.open(location, options))).close()
  for (const copy of [one, other]) copy.install(PROTOCOL_REHEARSAL)
  return location
}

function protocolOf(location: string): number | undefined {
  return decodeIdentity(readFileSync(join(location, IDENTITY_FILE))).mark.protocol
}

async function expectRefusedAlone(db: Cordillera): Promise<void> {
  for (const [name, write] of Object.entries(GATED))
    await Promise.all([db.put('beside', name), expect(write(db), name).rejects.toMatchObject(PENDING)])
  expect(await db.getMany(['k', 'beside'])).toEqual([undefined, 'transaction'])
}

it.each(
  Object.keys(GATED).flatMap((name) => [
    [name, 'owner'],
    [name, 'sharer'],
  ]),
)('a standalone database raises its protocol for a gated %s of its %s', async (name, sender) => {
  const location = await oldDirectory()
  const owner = await opened(one.open(location))
  const db = sender === 'owner' ? owner : await opened(other.open(location))
  await db.put('before', '1')
  expect(protocolOf(location)).toBe(PROTOCOL_NEWEST)
  await Promise.all([db.put('beside', '1'), GATED[name]!(db), db.put('k', '2')])
  expect(protocolOf(location)).toBe(PROTOCOL_REHEARSAL)
  expect(await owner.getMany(['beside', 'k'])).toEqual(['1', name === 'transaction' ? '1' : '2'])
})

it.each([
  ['owner', 'ENOSPC', 'DISK_FULL'],
  ['sharer', 'ENOSPC', 'DISK_FULL'],
  ['sharer', 'EACCES', 'INTERNAL'],
])('if the protocol cannot be stored, only the gated write of the %s fails (%s)', async (sender, cause, code) => {
  const location = await oldDirectory()
  const owner = await opened(one.open(location))
  const db = sender === 'owner' ? owner : await opened(other.open(location))
  const raise = vi.spyOn(one.LocalProtocolVersion.prototype, 'raise')
  onTestFinished(() => raise.mockRestore())
  raise.mockRejectedValueOnce(Object.assign(new Error(cause), { code: cause }))
  await Promise.all([expect(GATED.put!(db)).rejects.toMatchObject({ code }), db.del('beside')])
  expect(protocolOf(location)).toBe(PROTOCOL_NEWEST)
  await GATED.put!(db)
})

it('a read-only database keeps its protocol', async () => {
  const location = await oldDirectory()
  const db = await opened(one.open(location, { readOnly: true }))
  for (const write of Object.values(GATED)) await expect(write(db)).rejects.toMatchObject({ code: 'LEVEL_READONLY' })
  expect(protocolOf(location)).toBe(PROTOCOL_NEWEST)
})

it('a sharer is refused while the owner runs the old release', async () => {
  const location = await oldDirectory()
  one.install(PROTOCOL_NEWEST)
  await opened(one.open(location))
  const db = await opened(other.open(location))
  await expectRefusedAlone(db)
  await expect(GATED.put!(db)).rejects.toThrow('upgrade the process that owns the database')
})

it('a member, HTTP and a client of connect() are refused until the upgrade is finalized', async () => {
  const options = { init: true, peer: await freeAddress(), http: await freeAddress() }
  const member = await opened(one.open(await oldDirectory(options), options))
  const client = await opened(other.connect(options.peer))
  for (const db of [member, client]) await expectRefusedAlone(db)
  const putOverHttp = () => fetch(`http://${options.http}/v1/kv/k?ttlMs=${ttl}`, { method: 'PUT', body: '1' })
  expect(await (await putOverHttp()).json()).toMatchObject({ status: 409, ...PENDING })
  expect((await fetch(`http://${options.http}/v1/admin/upgrade/finalize`, { method: 'POST' })).status).toBe(200)
  expect((await putOverHttp()).ok).toBe(true)
  for (const db of [client, member]) for (const write of Object.values(GATED)) await write(db)
})
