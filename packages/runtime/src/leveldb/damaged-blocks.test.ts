import { Buffer } from 'node:buffer'
import { closeSync, mkdtempSync, openSync, readdirSync, readFileSync, rmSync, writeSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { silentLogger } from '@cordillera/base'
import { type Descriptor, MvccWrite, type ScanPlan } from '@cordillera/ranges'
import { OverlayDisk, StateStore } from '@cordillera/storage'
import { expect, it, onTestFinished, vi } from 'vitest'
import { SystemClock } from '../platform/system-clock.js'
import { ClassicLevelEngine } from './classic-level-engine.js'
import { findFlippedBits, readBlocks } from './leveldb-files.js'
import { TableVerifier } from './table-verifier.js'

const DAMAGED = { code: 'STATE_DAMAGED' }
const keyOf = (i: number): string => `key-${String(i).padStart(4, '0')}`
const KEYS = Array.from({ length: 2_000 }, (_, i) => keyOf(i))
const VICTIM = keyOf(1_000)
const RANGE: Descriptor = {
  rangeId: 2,
  start: 'k',
  end: null,
  epoch: { version: 1, confVersion: 1 },
  replicas: [{ replicaId: 1, nodeId: 1, type: 'voter' }],
}
const PAGE: ScanPlan = { start: 'k', end: null, at: 0, reverse: false, limit: 1_500, bytesMax: 1 << 24, values: true }

/** An open store with all keys in one table, and ways to flip a bit near `VICTIM`. */
async function openStore({ hasPeers = false, compression = false } = {}) {
  const root = mkdtempSync(join(tmpdir(), 'cordillera-blocks-'))
  const directory = join(root, 'state')
  const open = async () => {
    const engine = await ClassicLevelEngine.open(directory, { mayCreate: true, compression })
    const platform = { disk: new OverlayDisk(), clock: new SystemClock(), logger: silentLogger }
    return { engine, store: await StateStore.open({ engine, ...platform }) }
  }
  const first = await open()
  const [created] = await first.store.replicaRecords.create([
    { replicaId: 1, descriptor: RANGE, applied: { index: 0, term: 0 } },
  ])
  const writes = KEYS.map((key) => MvccWrite.of(key, 1, Buffer.from(`the value of ${key}`.repeat(5))))
  first.store.apply(created!, 1, 1, writes)
  await first.store.flush()
  const row = Buffer.from(first.engine.get(`d${VICTIM}`)!)
  await first.store.close()

  const { engine, store } = await open()
  onTestFinished(() => store.close(false).then(() => rmSync(root, { recursive: true })))
  const onRepaired = vi.fn()
  engine.allowRepairs({ hasPeers: () => hasPeers, onRepaired })
  const path = readdirSync(directory)
    .filter((name) => name.endsWith('.ldb'))
    .map((name) => join(directory, name))[0]!
  const intact = readFileSync(path)
  const block = [...readBlocks(intact)].find(({ last }) => `${last}` >= `d${VICTIM}`)!
  const flip = (position: number, bits: number): void => {
    const file = openSync(path, 'r+')
    writeSync(file, Buffer.of(intact[position]! ^ bits), 0, 1, position)
    closeSync(file)
  }
  return {
    engine,
    store,
    replica: store.replicas.get(1)!,
    onRepaired,
    open,
    intact,
    block,
    isIntact: () => readFileSync(path).equals(intact),
    /** Gives the block an unknown type of compression. */
    spoilBlock: (bits = 4) => flip(block.end - 5, bits),
    /** Turns the row into a deletion. Its type starts the eight bytes between key and value. */
    hideRow: () => flip(intact.indexOf(row) - 8, 1),
    alterValue: () => flip(intact.indexOf(row) + 20, 1),
    /** The Bloom filter follows the last block of rows. */
    alterFilter: () => flip([...readBlocks(intact)].at(-1)!.end + 100, 1),
  }
}

it.each([false, true])('a page that ends after a skipped block fails (reverse: %s)', async (reverse) => {
  const { store, spoilBlock } = await openStore({ compression: true })
  spoilBlock()
  await expect(store.scan({ ...PAGE, reverse })).rejects.toMatchObject(DAMAGED)
})

it.each([1, 10, 100])('a page of %i rows that begins with a skipped block fails', async (limit) => {
  const { store, spoilBlock } = await openStore()
  spoilBlock()
  await expect(store.scan({ ...PAGE, start: VICTIM, limit })).rejects.toMatchObject(DAMAGED)
})

it.each([false, true])('an iterator reads on after a short first chunk (reverse: %s)', async (reverse) => {
  const { engine } = await openStore()
  const snapshot = engine.snapshot()
  const iterator = snapshot.iterate({ start: 'd', end: 'e', reverse })
  const keys: string[] = []
  for (let rows = await iterator.next(10); rows.length > 0; rows = await iterator.next(300))
    keys.push(...rows.map(([key]) => key.slice(1)))
  await iterator.close()
  await snapshot.close()
  expect(keys).toEqual(reverse ? KEYS.toReversed() : KEYS)
})

it('an iterator reports a skipped block even if only its read-ahead has met the end', async () => {
  const { engine, spoilBlock } = await openStore()
  spoilBlock()
  const snapshot = engine.snapshot()
  const iterator = snapshot.iterate({ start: 'd', end: 'e', reverse: false })
  expect(await iterator.next(1_200)).toHaveLength(1_200)
  await expect(iterator.close()).rejects.toMatchObject(DAMAGED)
  await snapshot.close()
})

it('a block that LevelDB cannot decode fails one read, and is then repaired in place', async () => {
  const { store, spoilBlock, onRepaired, isIntact } = await openStore()
  spoilBlock()
  expect(() => store.get(VICTIM)).toThrow(expect.objectContaining(DAMAGED))
  await expect.poll(() => onRepaired).toHaveBeenCalledOnce()
  expect([isIntact(), store.failure]).toEqual([true, undefined])
  expect(store.get(VICTIM)).toBeDefined()
})

it('a replica with a damaged block is removed, and its store goes on', async () => {
  const { store, replica, spoilBlock } = await openStore()
  spoilBlock()
  await store.replicaRecords.remove(replica)
  expect([(await store.scan(PAGE)).entries, store.failure]).toEqual([[], undefined])
})

it('a block with two wrong bits stops the store with STATE_DAMAGED', async () => {
  const { store, replica, spoilBlock } = await openStore({ hasPeers: true })
  spoilBlock(12)
  await expect(store.replicaRecords.remove(replica)).rejects.toMatchObject(DAMAGED)
  expect(store.failure).toMatchObject(DAMAGED)
})

it('a write that fails because a compaction has met damage says STATE_DAMAGED', async () => {
  const { engine, store, replica, spoilBlock } = await openStore()
  spoilBlock()
  // LevelDB's own compactions verify nothing.
  await engine.compact({ start: 'd', end: 'e' })
  store.apply(replica, 2, 1, [MvccWrite.of('key-new', 2, Buffer.from('value'))])
  await expect(store.flush()).rejects.toMatchObject(DAMAGED)
})

it.each([
  { hasPeers: true, failure: undefined },
  { hasPeers: false, failure: 'STATE_DAMAGED' },
])('a wrong value is repaired in place only if peers have a copy: %o', async ({ hasPeers, failure }) => {
  const { store, alterValue, isIntact } = await openStore({ hasPeers })
  alterValue()
  await expect(store.scan(PAGE)).rejects.toMatchObject(DAMAGED)
  await expect.poll(() => [isIntact(), store.failure?.code]).toEqual([hasPeers, failure])
})

it('a hidden row fails a verified scan, and stops the store', async () => {
  const { store, hideRow } = await openStore({ hasPeers: true })
  hideRow()
  expect(store.get(VICTIM)).toBeUndefined()
  await expect(store.scan({ ...PAGE, isVerified: true })).rejects.toMatchObject(DAMAGED)
  expect(store.failure).toMatchObject(DAMAGED)
})

it('a hidden row fails a Raft snapshot before its first chunk', async () => {
  const { store, replica, hideRow } = await openStore({ hasPeers: true })
  hideRow()
  await expect(store.snapshots.open(replica)).rejects.toMatchObject(DAMAGED)
})

it('a row that is hidden during a Raft snapshot fails its last chunk', async () => {
  const { store, replica, hideRow } = await openStore({ hasPeers: true })
  const snapshot = await store.snapshots.open(replica)
  hideRow()
  const readAll = async (): Promise<void> => {
    while ((await snapshot.next()) !== undefined);
  }
  await expect(readAll()).rejects.toMatchObject(DAMAGED)
})

it('a manual compaction does not make a hidden row look intact', async () => {
  const { store, hideRow } = await openStore()
  hideRow()
  await expect(store.garbageCollector.compact(RANGE)).rejects.toMatchObject(DAMAGED)
})

it('a store that has found a hidden row neither reads nor writes, so the next start corrects the bit', async () => {
  const { engine, store, replica, hideRow, open } = await openStore()
  store.apply(replica, 2, 1, [MvccWrite.of('key-new', 2, Buffer.from('value'))])
  hideRow()
  await expect(store.scan({ ...PAGE, isVerified: true })).rejects.toMatchObject(DAMAGED)
  expect(() => store.get(VICTIM)).toThrow(expect.objectContaining(DAMAGED))
  await expect(store.scan(PAGE)).rejects.toMatchObject(DAMAGED)
  const snapshot = engine.snapshot()
  await expect(snapshot.getMany([`d${VICTIM}`]).finally(() => snapshot.close())).rejects.toMatchObject(DAMAGED)
  await expect(engine.batch().write()).rejects.toMatchObject(DAMAGED)
  await store.close()
  const { store: repaired } = await open()
  expect(repaired.get(VICTIM)).toBeDefined()
  await repaired.close()
})

it.each([false, true])('a scan fails if LevelDB returns a row twice (reverse: %s)', async (reverse) => {
  const { engine, store } = await openStore()
  const snapshot = engine.snapshot()
  const iterate: typeof snapshot.iterate = (span) => {
    const iterator = snapshot.iterate(span)
    const next = async (count: number) =>
      (await iterator.next(count)).flatMap(([key, row]) =>
        Array.from({ length: key === `d${VICTIM}` ? 2 : 1 }, (): [string, Uint8Array] => [key, row]),
      )
    return { next, close: () => iterator.close() }
  }
  vi.spyOn(engine, 'snapshot').mockReturnValueOnce({ ...snapshot, iterate })
  await expect(store.scan({ ...PAGE, reverse })).rejects.toThrow('out of order')
})

/** Leaves the verifier unaware, as LevelDB's own compactions do. */
async function compactUnseen(engine: ClassicLevelEngine): Promise<void> {
  const onCompacted = vi.spyOn(TableVerifier.prototype, 'onCompacted').mockResolvedValue()
  await engine.compact({ start: 'd', end: 'e' }).finally(() => onCompacted.mockRestore())
}

it('a row that was hidden before a compaction still fails verified scans and Raft snapshots', async () => {
  const { engine, store, replica, hideRow } = await openStore({ hasPeers: true })
  hideRow()
  await compactUnseen(engine)
  await expect(store.scan({ ...PAGE, isVerified: true })).rejects.toThrow('a compaction has copied')
  await expect(store.snapshots.open(replica)).rejects.toMatchObject(DAMAGED)
})

it('a database does not open again after a compaction has copied a hidden row', async () => {
  const { engine, store, hideRow, open } = await openStore()
  hideRow()
  await compactUnseen(engine)
  await store.close(false)
  await expect(open()).rejects.toThrow('a compaction has copied')
})

it.each(['alterValue', 'alterFilter'] as const)('a store goes on if a compaction hid no row: %s', async (damage) => {
  const { engine, store, [damage]: alter } = await openStore()
  alter()
  await compactUnseen(engine)
  await engine.verify([{ start: 'd', end: 'e' }])
  expect(store.get(keyOf(0))).toBeDefined()
})

it('finds a flipped bit anywhere in a compressed block, and tells what it alters', async () => {
  const { intact, block } = await openStore({ compression: true })
  const kinds = new Set<string>()
  for (let position = block.start; position < block.end; position += 3) {
    const file = Buffer.from(intact)
    file[position]! ^= 1 << (position % 8)
    const flips = findFlippedBits(file)
    expect(flips).toMatchObject([{ position, byte: intact[position] }])
    kinds.add(flips![0]!.alters)
  }
  expect([...kinds].sort()).toEqual(['keys', 'nothing', 'values'])
})
