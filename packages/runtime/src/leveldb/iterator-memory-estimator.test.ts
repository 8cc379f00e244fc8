import { Buffer } from 'node:buffer'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { ClassicLevelEngine } from './classic-level-engine.js'
import { IteratorMemoryEstimator, type VerifiedTables } from './iterator-memory-estimator.js'

const MIB = 1 << 20
const spanOf = (start: string, end: string, reverse = false) => ({ start, end, reverse })

function tablesOf(...tables: [level: number, first: string, last: string, mib: number][]): VerifiedTables['tables'] {
  return tables.map(([level, first, last, mib], number) => {
    const [firstKey, lastKey] = [Buffer.from(first), Buffer.from(last)]
    return { number, level, bytes: MIB, firstKey, lastKey, blockBytes: mib * MIB || 4_096 }
  })
}

it('counts a block of each level and of each table on level 0, and four copies of the largest', () => {
  const tables = tablesOf([0, 'a', 'z', 1], [0, 'a', 'z', 1], [1, 'a', 'c', 2], [1, 'd', 'f', 4], [2, 'a', 'z', 0])
  const memory = new IteratorMemoryEstimator({ verified: { tables, logNumber: 1 } })
  expect(memory.bytesOf(spanOf('a', 'z')) / MIB).toBe(1 + 1 + 4 + 4 * 4)
})

it('counts the table next to the span, but none further away', () => {
  const tables = tablesOf([1, 'a', 'b', 0], [1, 'c', 'd', 0], [1, 'e', 'f', 1], [1, 'g', 'h', 0], [1, 'i', 'j', 0])
  const memory = new IteratorMemoryEstimator({ verified: { tables, logNumber: 1 } })
  const mibs = (reverse: boolean) => [...'acegi'].map((key) => memory.bytesOf(spanOf(key, `${key}z`, reverse)) / MIB)
  expect(mibs(false)).toEqual([0, 5, 5, 0, 0])
  expect(mibs(true)).toEqual([0, 5, 5, 5, 0])
})

it('counts a written row until the table of its log is verified', () => {
  const source = { verified: { tables: [], logNumber: 7 } }
  const memory = new IteratorMemoryEstimator(source)
  memory.onWritten(7, { first: 'k', last: 'k', bytes: MIB })
  source.verified = { tables: [], logNumber: 7 }
  expect([memory.bytesOf(spanOf('a', 'z')), memory.bytesOf(spanOf('a', 'b'))]).toEqual([5 * MIB, 0])
  source.verified = { tables: [], logNumber: 8 }
  expect(memory.bytesOf(spanOf('a', 'z'))).toBe(0)
})

it('knows of a large row before any read, also after a restart', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'cordillera-iterators-'))
  onTestFinished(() => rm(directory, { recursive: true, force: true }))
  const mibs: number[] = []
  for (let start = 0; start < 3; start++) {
    const engine = await ClassicLevelEngine.open(directory)
    if (start === 0) {
      const batch = engine.batch()
      batch.put('k', Buffer.alloc(2 * MIB))
      await batch.write()
    }
    mibs.push(Math.round(engine.iteratorBytes(spanOf('a', 'z')) / MIB))
    await engine.close()
  }
  expect(mibs).toEqual([10, 10, 10])
})
