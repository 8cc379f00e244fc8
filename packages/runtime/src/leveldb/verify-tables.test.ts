import { Buffer } from 'node:buffer'
import { createHash } from 'node:crypto'
import { mkdir, mkdtemp, readdir, readFile, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, it } from 'vitest'
import { ClassicLevelEngine } from './classic-level-engine.js'
import { crc32c, crc32cInJavaScript } from './crc32c.js'
import { findDamagedBlocks, repairTable } from './leveldb-files.js'

let root: string
let directory: string
beforeEach(async () => {
  root = await mkdtemp(join(tmpdir(), 'cordillera-tables-'))
  directory = join(root, 'state')
  await mkdir(directory)
})
afterEach(() => rm(root, { recursive: true, force: true }))

const noise = (bytes: number, seed: number) =>
  createHash('shake128', { outputLength: bytes }).update(`${seed}`).digest()
const halfNoise = (seed: number) => Buffer.concat([noise(25, seed), Buffer.alloc(25)])

/** Creates a database with one table of compressed blocks, and returns the table's path. */
async function writeTable(): Promise<string> {
  const engine = await ClassicLevelEngine.open(directory)
  const batch = engine.batch()
  for (let i = 0; i < 200; i++) batch.put(`key ${String(i).padStart(3, '0')}`, halfNoise(i))
  await batch.write()
  await engine.close()
  // LevelDB moves its log into a table.
  await (await ClassicLevelEngine.open(directory)).close()
  const [name, ...others] = (await readdir(directory)).filter((file) => file.endsWith('.ldb'))
  expect(others).toEqual([])
  return join(directory, name!)
}

it.each([crc32c, crc32cInJavaScript])('computes the CRC-32C test vectors (%#)', (checksum) => {
  expect(checksum(Buffer.from('123456789'))).toBe(0xe3069283)
  expect(checksum(Buffer.alloc(32))).toBe(0x8a9136aa)
})

it('finds a flipped bit anywhere in a table, and names the affected keys', async () => {
  const file = await readFile(await writeTable())
  expect(file.length).toBeLessThan(200 * 50)
  expect(findDamagedBlocks(file)).toEqual([])
  const handles = 48 - 8
  for (let at = 0; at < file.length; at++) {
    file[at]! ^= 4
    // The footer has unused padding after its handles.
    const isFound = findDamagedBlocks(file).length > 0
    if (!isFound) expect(at).toBeGreaterThan(file.length - 8 - handles + 4)
    file[at]! ^= 4
  }
  file[5000]! ^= 1
  const [span, ...others] = findDamagedBlocks(file)
  expect(others).toEqual([])
  expect(`${span!.first}`).toMatch(/^key 0/)
  expect(`${span!.last}` > `${span!.first}`).toBe(true)
})

it('refuses a database with a table that is damaged, cut off or missing', async () => {
  const path = await writeTable()
  const file = await readFile(path)
  const overwritten = Buffer.from(file).fill(0xff, 100, 110)
  for (const [corrupted, why] of [
    [overwritten, /damaged: keys from "key 000" to "key/],
    [file.subarray(0, 1000), /has 1000 bytes instead of/],
    [undefined, /missing/],
  ] as const) {
    if (corrupted === undefined) await rm(path)
    else await writeFile(path, corrupted)
    const opening = ClassicLevelEngine.open(directory)
    await expect(opening).rejects.toMatchObject({ code: 'STATE_DAMAGED' })
    await expect(opening).rejects.toThrow(why)
  }
})

it('corrects any single flipped bit of a block', async () => {
  const path = await writeTable()
  const file = await readFile(path)
  const footerBytes = 48
  for (let bit = 8 * (file.length - footerBytes); bit < 8 * file.length; bit++) {
    const corrupted = Buffer.from(file)
    corrupted[bit >> 3]! ^= 1 << (bit & 7)
    expect([repairTable(corrupted), findDamagedBlocks(corrupted)]).toEqual([[], []])
  }
  for (let at = 0; at < file.length - footerBytes; at += 37) {
    const corrupted = Buffer.from(file)
    corrupted[at]! ^= 1 << (at & 7)
    expect(repairTable(corrupted)).toEqual([])
    expect(corrupted.equals(file)).toBe(true)
  }
})

it('finds a damaged key in the oldest table of a large database before it opens', async () => {
  const oldest = await writeTable()
  const engine = await ClassicLevelEngine.open(directory)
  const value = noise(8 << 20, 0)
  // Ascending keys keep the tables disjoint, so no compaction rewrites the oldest one.
  for (let i = 10; i < 50; i++) {
    const batch = engine.batch()
    batch.put(`later ${i}`, value)
    await batch.write()
  }
  await engine.close()
  const file = await readFile(oldest)
  file.write('KEY', file.indexOf('key 000'))
  await writeFile(oldest, file)
  const outcome = await ClassicLevelEngine.open(directory).then(
    (opened) => opened.get('key 000'),
    (error) => error.code,
  )
  expect(outcome).toBe('STATE_DAMAGED')
})

it('refuses an older copy of the manifest, before LevelDB deletes the tables that it does not name', async () => {
  await (await ClassicLevelEngine.open(directory)).close()
  const current = await readFile(join(directory, 'CURRENT'), 'utf8')
  const manifest = join(directory, current.trim())
  const older = await readFile(manifest)
  await writeTable()
  await writeFile(manifest, older)
  await writeFile(join(directory, 'CURRENT'), current)
  await expect(ClassicLevelEngine.open(directory)).rejects.toThrow(/is older than the tables/)
})

it('repairs a database with any sector of a table zeroed', async () => {
  const path = await writeTable()
  const file = await readFile(path)
  for (let at = 0; at < file.length; at += 1024) {
    await writeFile(path, Buffer.from(file).fill(0, at, Math.min(at + 512, file.length)))
    // Some of these tables would crash LevelDB's own repair.
    const engine = await ClassicLevelEngine.repair(directory, async () => {})
    const iterator = engine.snapshot().iterate({ start: '', end: null, reverse: false })
    for (const [key, value] of await iterator.next(1000)) {
      expect(value).toEqual(halfNoise(Number(key.slice(4))))
    }
    await engine.close()
    for (const name of await readdir(directory)) await rm(join(directory, name), { recursive: true })
  }
})

it.each(['damaged', 'emptied before'])('repairs a database with a table whose only block is %s', async (state) => {
  const large = await writeTable()
  const engine = await ClassicLevelEngine.open(directory)
  const batch = engine.batch()
  batch.put('lost', noise(100, 0))
  await batch.write()
  await engine.close()
  await (await ClassicLevelEngine.open(directory)).close()
  const paths = (await readdir(directory)).map((name) => join(directory, name))
  const small = paths.find((path) => path.endsWith('.ldb') && path !== large)!
  const file = (await readFile(small)).fill(0xff, 20, 60)
  if (state === 'emptied before') expect(repairTable(file)).toHaveLength(1)
  await writeFile(small, file)
  // LevelDB's own repair aborts the process at a table without rows.
  const repaired = await ClassicLevelEngine.repair(directory, async () => {})
  expect([repaired.get('lost'), repaired.get('key 199')]).toEqual([undefined, halfNoise(199)])
  await repaired.close()
})

it('remembers which keys a damaged block had, and no others', async () => {
  const keyOf = (n: number): string => `d\x01${n < 100 ? '\x7f' : '\x80'}${String(n).padStart(3, '0')}`
  const first = await ClassicLevelEngine.open(directory)
  const batch = first.batch()
  // The large value ends its block, which puts a block boundary between 0x7f and 0x80.
  for (let n = 0; n < 200; n++) batch.put(keyOf(n), noise(n === 99 ? 5000 : 500, n))
  await batch.write()
  await first.close()
  await (await ClassicLevelEngine.open(directory)).close()
  const [name] = (await readdir(directory)).filter((file) => file.endsWith('.ldb'))
  const path = join(directory, name!)
  const file = await readFile(path)
  for (const n of [3, 99, 100, 199]) {
    const at = file.indexOf(noise(500, n))
    await writeFile(path, Buffer.from(file).fill(0xff, at + 10, at + 30))
    const engine = await ClassicLevelEngine.open(directory, { mayCreate: false, toleratesLoss: true })
    const missing = Array.from({ length: 200 }, (_, i) => keyOf(i)).filter((key) => engine.get(key) === undefined)
    const [lost, ...others] = engine.lostKeys
    expect(others).toEqual([])
    expect(missing).toContain(keyOf(n))
    expect(missing.filter((key) => key < lost!.first || key > lost!.last)).toEqual([])
    expect(lost!.last <= keyOf(199)).toBe(true)
    await engine.close()
    await rm(join(directory, 'LOST'))
  }
})
