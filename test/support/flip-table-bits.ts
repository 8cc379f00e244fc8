import { existsSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { createRequire, Module } from 'node:module'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { parseArgs } from 'node:util'
import type * as Level from 'classic-level'
import { ROOT } from '../../tools/paths.ts'

/**
 * Flips bits of a small table, one at a time, and prints a {@link FlipReport} of what LevelDB makes
 * of them. It uses LevelDB directly, because Cordillera would correct the bit before any read.
 *
 * - The first flip changes a key. `--step N` adds every Nth bit of the table.
 * - It tests the built package's copy of `classic-level`, or with `--stock` the ordinary one.
 * - `--binary PATH` replaces the binary that either would choose.
 */
export interface FlipReport {
  flips: number
  /** The reads that failed with LevelDB's "block checksum mismatch". */
  refused: string[]
  /** The reads that returned something other than the stored data. */
  wrong: string[]
  /** True if LevelDB has mapped a table into memory. Only Linux can tell. */
  isMapped: boolean
}

const { values: flags } = parseArgs({
  options: { stock: { type: 'boolean' }, binary: { type: 'string' }, step: { type: 'string' } },
})
const require = createRequire(import.meta.url)
const folder = fileURLToPath(
  new URL(flags.stock ? 'node_modules/classic-level' : 'packages/cordillera/dist/checked-level', ROOT),
)
if (flags.binary !== undefined) {
  const binding = require.resolve(join(folder, 'binding.js'))
  require.cache[binding] = Object.assign(new Module(binding), { exports: require(flags.binary), loaded: true })
}
const { ClassicLevel }: typeof Level = require(join(folder, 'index.js'))

const KEYS = ['alpha', 'bravo', 'charlie', 'delta', 'echo', 'foxtrot']
/** Each returns true if its result is right. */
const READS = {
  getSync: async (db) => KEYS.every((key) => db.getSync(key) === 'new'),
  get: async (db) => (await db.get('delta')) === 'new',
  getMany: async (db) => (await db.getMany(KEYS)).every((value) => value === 'new'),
  has: async (db) => (await db.has('delta')) && !(await db.has('delt`')),
  iterator: async (db) => `${await db.iterator().all()}` === `${KEYS.map((key) => [key, 'new'])}`,
} satisfies Record<string, (db: Level.ClassicLevel) => Promise<boolean>>

const directory = mkdtempSync(join(tmpdir(), 'cordillera-bits-'))
const report: FlipReport = { flips: 0, refused: [], wrong: [], isMapped: false }

async function withDatabase(use: (db: Level.ClassicLevel) => Promise<unknown>): Promise<void> {
  const db = new ClassicLevel(directory, { compression: false })
  await db.open()
  await use(db).finally(() => db.close())
}

// Each opening turns the previous log into a table. So a lost row would uncover an older value.
for (const value of ['old', 'new'])
  await withDatabase((db) => db.batch(KEYS.map((key) => ({ type: 'put', key, value }))))
await withDatabase(async (db) => {
  if (!(await READS.get(db))) throw new Error('An intact table gave a wrong value.')
  report.isMapped = process.platform === 'linux' && readFileSync('/proc/self/maps', 'utf8').includes('.ldb')
})
const names = readdirSync(directory).sort()
const files = names.map((name) => [join(directory, name), readFileSync(join(directory, name))] as const)
const [table, intact] = files.findLast(([path]) => path.endsWith('.ldb'))!

const note = (list: string[], name: string) => list.includes(name) || list.push(name)

async function flip(bit: number): Promise<void> {
  rmSync(directory, { recursive: true })
  mkdirSync(directory)
  for (const [path, bytes] of files) writeFileSync(path, bytes)
  const damaged = Buffer.from(intact)
  damaged[bit >> 3]! ^= 1 << (bit & 7)
  writeFileSync(table, damaged)
  await withDatabase(async (db) => {
    for (const [name, read] of Object.entries(READS)) {
      await read(db).then(
        (isRight) => isRight || note(report.wrong, name),
        (error) => /block checksum mismatch/.test(error.message) && note(report.refused, name),
      )
    }
    await db.compactRange('a', 'z')
  })
  // A compaction must keep a damaged table for its repair, and copy nothing wrong out of it.
  if (existsSync(table)) writeFileSync(table, intact)
  await withDatabase(async (db) => (await READS.iterator(db)) || note(report.wrong, 'compaction'))
  report.flips++
}

try {
  await flip(8 * (intact.indexOf('delta') + 4))
  if (flags.step !== undefined) for (let bit = 0; bit < 8 * intact.length; bit += Number(flags.step)) await flip(bit)
} finally {
  rmSync(directory, { recursive: true, force: true })
}
console.log(JSON.stringify(report))
