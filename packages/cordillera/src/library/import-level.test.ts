import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { readdirSync, readFileSync, symlinkSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { CordilleraError } from '@cordillera/base'
import { ClusterClient } from '@cordillera/node'
import { withForeignDatabase } from '@cordillera/runtime'
import { ClassicLevel } from 'classic-level'
import { expect, it, onTestFinished, vi } from 'vitest'
import type { CommandIo } from '../cli/command-context.js'
import { errorLine } from '../cli/output/print-error.js'
import { runProgram } from '../cli/program.js'
import { scratchPath } from '../testing/scratch-path.js'
import { BulkImporter } from './bulk-importer.js'
import { importLevel } from './import-level.js'
import { open } from './open.js'

const HEX = { keyEncoding: 'hex', valueEncoding: 'hex' } as const

async function classicWith(keys: readonly string[]): Promise<string> {
  const db = new ClassicLevel(scratchPath(), HEX)
  await db.batch(keys.map((key) => ({ type: 'put', key, value: key })))
  await db.close()
  return db.location
}

it('copies every entry, and changes no byte of the source', async () => {
  const keys = ['', ...Array.from({ length: 4_500 }, (_, i) => (0xe000 + i).toString(16))]
  const source = await classicWith(keys)
  const files = () => readdirSync(source).map((name) => [name, readFileSync(join(source, name), 'hex')])
  const before = files()
  const refusal = { cause: { message: expect.stringContaining(`cordillera import ${source}`) } }
  await expect(open(source).open()).rejects.toMatchObject(refusal)
  let printed = ''
  const print = (text: unknown): void => {
    printed += text
  }
  await runProgram(['import', source, '--keyspace', 'k'], { environment: {}, out: print, err: print } as CommandIo)
  expect(printed).toContain(`Imported 4501 entries (18000 bytes) into ${source}-cordillera`)
  await runProgram(['import', source, '--keyspace', 'k'], { environment: {}, out: print, err: print } as CommandIo)
  expect(printed).toMatch(/CONFLICT: .*\(add --overwrite\)\n$/)
  const db = open(`${source}-cordillera`, { keyspace: 'k', ...HEX })
  expect(await db.iterator().all()).toEqual(keys.map((key) => [key, key]))
  await db.close()
  expect(files()).toEqual(before)
})

it('splits each wave at short bounds before it fills it, and carries on if it may not split', async () => {
  const keys = Array.from({ length: 55 }, (_, i) => `${10 + i}5ec2e7`)
  const db = open<unknown, unknown>(scratchPath(), HEX)
  onTestFinished(() => db.close())
  const presplit = db.presplit.bind(db)
  const waves: [copied: number, boundaries: string][] = []
  vi.spyOn(db, 'presplit').mockImplementation(async (boundaries, options) => {
    waves.push([(await db.keys().all()).length, boundaries.map((key) => (key as Buffer).toString('hex')).join()])
    if (waves.length === 2) throw new CordilleraError('PERMISSION_DENIED')
    await presplit(boundaries, options)
  })
  const limits = { rangeBytes: 320, rangesPerWave: 2, lanes: 2 }
  await withForeignDatabase(await classicWith(keys), (read) => new BulkImporter(read, db, limits).copyInWaves())
  expect(waves).toEqual([
    [0, '20,30'],
    [20, '40,50'],
    [40, '60'],
  ])
  expect(await db.values().all()).toEqual(keys)
  await expect(presplit([null])).rejects.toMatchObject({ code: 'LEVEL_INVALID_KEY' })
})

it('writes small batches at bytesPerSecMax', async () => {
  const db = open(scratchPath(), HEX)
  onTestFinished(() => db.close())
  const source = await classicWith(Array.from({ length: 100 }, (_, i) => (0xe000 + i).toString(16)))
  await expect(importLevel(source, db, { bytesPerSecMax: 0 })).rejects.toMatchObject({ code: 'BAD_REQUEST' })
  const [batch, startedMs] = [vi.spyOn(db, 'batch'), performance.now()]
  expect(await importLevel(source, db, { bytesPerSecMax: 800 })).toEqual({ entries: 100, bytes: 400 })
  expect(batch.mock.calls.length).toBeGreaterThanOrEqual(9)
  expect(performance.now() - startedMs, 'a rate limit can only make it slower').toBeGreaterThan(300)
})

it('copies into a sublevel', async () => {
  const db = open(scratchPath())
  onTestFinished(() => db.close())
  await db.open()
  await importLevel(await classicWith(['61']), db.sublevel('old') as never)
  expect(await db.keys().all()).toEqual(['!old!a'])
})

it('overwrites entries only on request', async () => {
  const source = await classicWith(['01'])
  const db = open(scratchPath(), HEX)
  await db.put('01', 'ff')
  await expect(importLevel(source, db.location)).rejects.toMatchObject({ code: 'CONFLICT' })
  expect(await importLevel(source, db, { overwrite: true })).toEqual({ entries: 1, bytes: 2 })
  expect(await db.get('01')).toBe('01')
  await db.close()
})

it('leaves nothing behind if it fails', async () => {
  const source = await classicWith(['01', 'ff'.repeat(100_000)])
  await expect(importLevel(source, `${source}-new`)).rejects.toMatchObject({ code: 'KEY_TOO_LARGE' })
  await expect(importLevel(source, join(source, 'new'))).rejects.toMatchObject({ code: 'CONFIG_INVALID' })
  await expect(importLevel(`${source}-typo`, `${source}-new`)).rejects.toMatchObject({ code: 'DIRECTORY_INVALID' })
  expect(readdirSync(dirname(source))).toEqual(['db'])
})

it('names an entry that is too large before it writes the wave', async () => {
  const db = open<unknown, unknown>(scratchPath())
  onTestFinished(() => db.close())
  const small = Array.from({ length: 3_000 }, (_, i) => (0x1000 + i).toString(16))
  const source = await classicWith([...small, '7a'.repeat(5_000)])
  const imported = withForeignDatabase(source, (read) => new BulkImporter(read, db).copyInWaves())
  await expect(imported).rejects.toMatchObject({ code: 'KEY_TOO_LARGE', message: expect.stringContaining('"zzz') })
  expect(await db.keys().all()).toEqual([])
})

it('says what an interrupted import has left, and how to continue', async () => {
  const db = open(scratchPath())
  onTestFinished(() => db.close())
  const source = await classicWith(Array.from({ length: 1_500 }, (_, i) => (0x1000 + i).toString(16)))
  vi.spyOn(db, 'batch')
    .mockResolvedValueOnce(undefined as never)
    .mockRejectedValueOnce(new CordilleraError('UNAVAILABLE'))
  const line = await importLevel(source, db).catch(errorLine)
  expect(line).toMatch(/^UNAVAILABLE: .*keeps at least 1000 entries.*--overwrite\)$/)
})

it('suggests --connect, not --endpoint, if the cluster is unreachable', async () => {
  const connecting = vi
    .spyOn(ClusterClient.prototype, 'served', 'get')
    .mockRejectedValue(new CordilleraError('UNAVAILABLE'))
  onTestFinished(() => connecting.mockRestore())
  const err = vi.fn()
  const args = ['import', await classicWith(['01']), '--connect', '127.0.0.1:1']
  await runProgram(args, { environment: {}, out: err, err } as unknown as CommandIo)
  expect(err.mock.calls).toEqual([[expect.stringMatching(/^cordillera: UNAVAILABLE: .*--connect/)]])
})

it('refuses a link to a missing target before it copies', async () => {
  const link = scratchPath()
  symlinkSync(join(scratchPath(), 'unmounted'), link, 'junction')
  await expect(importLevel(await classicWith(['01']), link)).rejects.toMatchObject({ code: 'DIRECTORY_INVALID' })
})

it('refuses a source that is open in this or another process', async () => {
  const source = new ClassicLevel(scratchPath())
  await source.open()
  await expect(importLevel(source.location, scratchPath())).rejects.toMatchObject({ code: 'DIRECTORY_IN_USE' })
  await source.close()
  const script = `new (require('classic-level').ClassicLevel)(process.argv[1]).open().then(console.log)
    process.stdin.resume()`
  const other = spawn(process.execPath, ['-e', script, source.location])
  onTestFinished(() => void other.kill())
  await once(other.stdout, 'data')
  await expect(importLevel(source.location, scratchPath())).rejects.toMatchObject({ code: 'DIRECTORY_IN_USE' })
})
