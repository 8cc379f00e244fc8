import type { Buffer } from 'node:buffer'
import { createHash } from 'node:crypto'
import { mkdtempSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { stat } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { repair } from './maintenance.js'
import { open } from './open.js'

vi.mock('node:fs/promises', { spy: true })

const contentOf = (key: string) => createHash('shake128', { outputLength: 5_000 }).update(key).digest()

it('repair() finds rot that no read has met, in a table that has passed its check', async () => {
  const path = mkdtempSync(join(tmpdir(), 'cordillera-rot-'))
  onTestFinished(() => rmSync(path, { recursive: true }))
  // Unlike a write, rot leaves a file's change time as it is.
  vi.mocked(stat).mockImplementation(async (file, options) =>
    Object.assign(statSync(file, options)!, options?.bigint && { ctimeNs: 0n, ctimeMs: 0n }),
  )
  const db = open<string, Buffer>(path, { valueEncoding: 'buffer' })
  for (const key of 'abcde') await db.put(key, contentOf(key))
  await db.compactRange({ prefix: '' })
  await db.close()
  await db.open()
  await db.close()
  for (const name of readdirSync(join(path, 'state')).filter((file) => file.endsWith('.ldb'))) {
    const bytes = readFileSync(join(path, 'state', name))
    const at = bytes.indexOf(contentOf('c'))
    if (at >= 0) writeFileSync(join(path, 'state', name), bytes.fill(0xff, at + 10, at + 1_000))
  }

  expect(await repair(path)).toMatchObject({ wereTablesDamaged: true })
  await db.open()
  expect(await db.keys().all()).toEqual(['a', 'b', 'd', 'e'])
  await db.close()
})
