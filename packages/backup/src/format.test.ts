import { Buffer } from 'node:buffer'
import { readFileSync } from 'node:fs'
import { dirname } from 'node:path/posix'
import { expect, it } from 'vitest'
import { BackupFixture } from './testing/fake-mvcc-store.js'

// Every later release must restore a backup, so never change this file after a release. A new
// format gets a file of its own. Each line has a path, and then its bytes in base64.
const RECORDED = readFileSync(new URL('./testdata/format-1.txt', import.meta.url), 'utf8')

it('restores a recorded base and log of format 1', async () => {
  const fixture = new BackupFixture()
  for (const line of RECORDED.trim().split(/\r?\n/)) {
    const [path = '', base64 = ''] = line.split(' ')
    await fixture.host.files.makeFolder(dirname(path))
    await fixture.host.files.write(path, Buffer.from(base64, 'base64'))
  }
  await fixture.pass(1_000)
  expect(await fixture.restored()).toEqual([
    'k\0added=e',
    'k\0expiring=c@2000000000000000',
    'k\0kept=a',
    'k\0renewed=d@2000000001000000',
    'k\0\xff=\0',
  ])
  // Its log has no users, so they are those of the base.
  expect(await fixture.restore(fixture.newStore())).toMatchObject({ configAt: 1_800_000_000_000_002 })
})
