import { Buffer } from 'node:buffer'
import { hasCode, SeededRandom } from '@cordillera/base'
import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { SECTOR_BYTES } from '../disk/disk.js'
import type { MemoryDisk } from '../disk/memory-disk.js'
import { entries, type Fixture, openCopy, openFixture, readAll } from './testing/log-fixture.js'

const GROUPS = 5
const BUSY_GROUP = 100

/** Makes every kind of record, in damaged groups too. A busy group keeps the segments turning. */
async function work({ log, clock }: Fixture, random: SeededRandom): Promise<void> {
  for (let step = 0; step < 60; step++) {
    const id = random.below(3) === 0 ? 1 + random.below(GROUPS) : BUSY_GROUP
    const group = log.groups.get(id) ?? log.createGroup(id)
    const { compactedIndex, lastIndex } = group
    const term = group.hardState.term + 1
    const index = compactedIndex + random.below(lastIndex - compactedIndex + 1)
    const choice = random.below(12)
    if (id === BUSY_GROUP) {
      group.compactTo(lastIndex)
      group.append(entries(lastIndex + 1, lastIndex + 1, term, 3000), undefined)
    } else if (choice < 6) {
      const from = 1 + (choice < 3 ? lastIndex : index)
      group.append(entries(from, from + random.below(5), term, 40), { term, vote: id, commitIndex: 0 })
    } else if (choice < 9) group.compactTo(index)
    else if (choice < 10) group.recordFlushed(index)
    else if (choice < 11) group.reset(index + 1, term)
    else log.removeGroup(id)
    if (random.below(3) > 0) await clock.run(log.flush())
  }
}

/** `old` is an earlier copy of the disk, for lost writes and files that were put back. */
function damage(disk: MemoryDisk, old: MemoryDisk, random: SeededRandom): void {
  const pick = (from: MemoryDisk): string => from.names()[random.below(from.names().length)]!
  const name = pick(disk)
  const { length } = disk.contents(name)
  if (length === 0) return
  const at = random.below(length)
  const sector = at - (at % SECTOR_BYTES)
  const bytes = SECTOR_BYTES * (1 + random.below(12))
  const before = old.contents(old.names().includes(name) ? name : pick(old))
  const choice = random.below(10)
  if (choice < 4) disk.flipBit(name, at, random.below(8))
  else if (choice < 6) disk.overwrite(name, sector, Buffer.alloc(bytes))
  else if (choice < 8) disk.overwrite(name, sector, before.subarray(sector, sector + bytes))
  else if (choice < 9) disk.truncateFile(name, at)
  else disk.place(name, before)
}

/** The log may refuse with `LOG_DAMAGED`. Any other error fails the test. */
function ignoreDamage(error: unknown): undefined {
  if (!hasCode(error, 'LOG_DAMAGED')) throw error
}

it('breaks no invariant when a damaged log is opened, read, written, cleaned and closed', async () => {
  let damaged = 0
  let rewritten = 0
  await fc.assert(
    fc.property(fc.nat(), async (seed) => {
      const random = new SeededRandom(seed)
      let fixture: Fixture | undefined = await openFixture({ segmentBytes: 32 * 1024, cacheBytesMax: 8 * 1024 })
      for (let life = 0; life < 4 && fixture; life++) {
        const { log, clock, disk }: Fixture = fixture
        const old = disk.clone(clock)
        for (const { replicaId } of log.groups.values()) await readAll(fixture, replicaId).catch(ignoreDamage)
        await work(fixture, random)
        if (random.below(2) === 0) await clock.run(log.close())
        expect(log.failure).toBeUndefined()
        damaged += [...log.groups.values()].filter((group) => group.damaged).length
        rewritten += log.stats.rewrittenEntries
        fixture = await openCopy(fixture, (copy) => {
          for (let faults = random.below(4); faults >= 0; faults--) damage(copy, old, random)
        }).catch(ignoreDamage)
      }
    }),
    { numRuns: 150 },
  )
  expect(damaged).toBeGreaterThan(100)
  expect(rewritten).toBeGreaterThan(100)
})
