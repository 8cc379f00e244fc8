import { randomBytes } from 'node:crypto'
import { statSync } from 'node:fs'
import { join } from 'node:path'
import { connect, open } from 'cordillera'
import { expect, type TestContext, test, vi } from 'vitest'
import { SmallDisk } from '../../tools/nightly/disk-faults.ts'
import { send } from '../support/http-client.ts'
import { runScript } from '../support/run-script.ts'
import { afterTest, newNode, scratchDirectory } from '../support/scratch.ts'

const VALUE = randomBytes(150_000).toString('base64')
const RECOVERY = { timeout: 90_000, interval: 250 }

function mount({ skip }: TestContext, mebibytes: number): SmallDisk {
  const scratch = scratchDirectory()
  const reason = SmallDisk.whyUnavailable(scratch)
  if (reason !== undefined) skip(reason)
  const disk = new SmallDisk(join(scratch, 'volume'), mebibytes)
  afterTest(() => disk.unmount())
  return disk
}

/** Eight writers fill the volume, and the first refusal kills the process. */
const FILL_AND_DIE = `
  const db = require('cordillera').open(process.argv[1])
  const value = require('node:crypto').randomBytes(150_000).toString('base64')
  const report = (line) => require('node:fs').writeSync(1, line + '\\n')
  const write = async (writer) => {
    for (let i = 0; ; i++) await db.put(i + '-' + writer, value).then(() => report(i + '-' + writer))
  }
  Promise.all([0, 1, 2, 3, 4, 5, 6, 7].map(write)).catch((error) => {
    report(error.code)
    process.kill(process.pid, 'SIGKILL')
  })`

test.for([16, 64])('a full volume of %i MiB survives a kill, and takes puts after deletes', async (size, context) => {
  const path = join(mount(context, size).path, 'db')
  const keys = (await runScript('--eval', [FILL_AND_DIE, path])).out.trim().split('\n')
  expect(keys.pop()).toBe('DISK_FULL')
  expect(keys.length * VALUE.length).toBeGreaterThan((size << 20) / 6)
  const db = open(path)
  afterTest(() => db.close())
  expect(await db.keys().all()).toEqual(expect.arrayContaining(keys))
  for (const key of keys) await db.del(key)
  // The burst may have got further than single puts do, so all of it need not fit again.
  const again = keys.slice(0, keys.length / 2)
  for (const key of again) await vi.waitFor(() => db.put(key, VALUE), RECOVERY)
  expect(await db.getMany(again)).toEqual(again.map(() => VALUE))
})

test('a value that would fill the volume is refused, also for a sharer', async (context) => {
  const path = join(mount(context, 16).path, 'db')
  const db = open(path)
  afterTest(() => db.close())
  await db.put('small', 'value')
  const program = `require('cordillera').open(process.argv[1]).put('large', 'x'.repeat(6e6)).catch((error) => console.log(error.message))`
  const { out } = await runScript('--eval', [program, path])
  expect(out).toMatch(/^the disk is nearly full.* MiB free.*"diskReserveMiB" \(now 1 MiB\)/)
  await db.put('small', 'again')
})

test('a server on 64 MiB tells its clients the free space and the flag', async (context) => {
  const node = await newNode({ name: 'small', directory: mount(context, 64).path, flags: ['--init'] })
  await node.start()
  const db = connect([node.peerAddress])
  afterTest(() => db.close())
  let count = 0
  const fill = async (): Promise<void> => {
    for (; ; count++) await db.put(`key-${count}`, VALUE)
  }
  const refusal = /the disk is nearly full.* MiB free.*--disk-reserve-mib \(now 4 MiB\)/
  await expect(fill()).rejects.toThrow(refusal)
  expect(count * VALUE.length).toBeGreaterThan(16 << 20)
  const response = await send(node.url, '/v1/kv/large', { method: 'PUT', body: 'x'.repeat(8e6) })
  expect(response.status).toBe(507)
  expect(String(response.body)).toMatch(refusal)
})

test.for([true, false])(
  'a database with sync: %s outlives a disk that another program fills',
  async (sync, context) => {
    const disk = mount(context, 64)
    const path = join(disk.path, 'db')
    const db = open(path, { sync })
    afterTest(() => db.close())
    await db.put('small', VALUE)
    await vi.waitFor(() => expect(statSync(join(path, 'log/raft-log-2')).size).toBe(256 << 10), RECOVERY)
    await db.compactRange({ prefix: '' })
    await vi.waitFor(() => expect(statSync(join(path, 'reserved-space')).size).toBeGreaterThan(0), RECOVERY)
    disk.fill(0)
    for (let run = 0; run < 4; run++) {
      await expect(db.put('large', VALUE.repeat(3))).rejects.toMatchObject({ code: 'DISK_FULL' })
      expect(await db.keys().all()).toEqual(['small'])
      await db.close()
      await db.open()
    }
    disk.empty()
    await vi.waitFor(() => db.put('large', VALUE.repeat(3)), RECOVERY)
  },
)
