import { createHash } from 'node:crypto'
import { join } from 'node:path'
import { times } from '../support/documents.ts'
import { inTurn, type Program } from './program.ts'

type Chunks = AsyncIterable<Uint8Array>
type Block = { cid: object; bytes: Uint8Array }
type Closable = Record<'open' | 'close', () => Promise<void>>

interface Blockstore extends Closable {
  has(cid: object): Promise<boolean>
  put(cid: object, bytes: Uint8Array): Promise<unknown>
  get(cid: object): Chunks
  getAll(): AsyncIterable<{ cid: object; bytes: Chunks }>
  delete(cid: object): Promise<void>
}

interface Datastore extends Closable {
  has(key: object): Promise<boolean>
  put(key: object, bytes: Uint8Array): Promise<unknown>
  query(query: { prefix: string }): AsyncIterable<{ key: object }>
}

const CHUNK_BYTES = 256 * 1024
const RAW_CODEC = 0x55

/** An IPFS node's repository: files in chunks of 256 KiB, small blocks, and a pin for most blocks. */
export const blocks: Program = {
  packages: ['blockstore-level', 'datastore-level', 'interface-datastore', 'multiformats'],
  async prepare({ load, scaled, random }) {
    const { LevelBlockstore } = await load<{ LevelBlockstore: new (db: object) => Blockstore }>('blockstore-level')
    const { LevelDatastore } = await load<{ LevelDatastore: new (db: object) => Datastore }>('datastore-level')
    const { Key } = await load<{ Key: new (path: string) => object }>('interface-datastore')
    const { CID } = await load<{ CID: { createV1(codec: number, hash: object): object } }>('multiformats/cid')
    const { sha256 } = await load<{ sha256: { digest(bytes: Uint8Array): object } }>('multiformats/hashes/sha2')
    const all = times(scaled(3_000), (i): Block => {
      const outputLength = i % 10 === 0 ? CHUNK_BYTES : 100 + random.below(4_000)
      const bytes = createHash('shake128', { outputLength }).update(`${i}`).digest()
      return { cid: CID.createV1(RAW_CODEC, sha256.digest(bytes)), bytes }
    })
    const pinned = new Set(all.filter(() => random.below(4) > 0))
    const wanted = times(scaled(9_000), () => all[random.below(all.length)]!)
    const pinOf = (cid: object) => new Key(`/pinned-block/${cid}`)
    const pin = new TextEncoder().encode(JSON.stringify({ pinCount: 1, pinnedBy: [] }))

    return async ({ Level, directory, step }) => {
      // These are the options that the two packages use when they are given a path.
      const options = { keyEncoding: 'utf8', valueEncoding: 'view', compression: false }
      const blockstore = new LevelBlockstore(new Level(join(directory, 'blocks'), options))
      const datastore = new LevelDatastore(new Level(join(directory, 'data'), options))
      await step('open', () => Promise.all([blockstore.open(), datastore.open()]))
      await step('add', () =>
        inTurn(all, async (block) => {
          if (!(await blockstore.has(block.cid))) await blockstore.put(block.cid, block.bytes)
          if (pinned.has(block)) await datastore.put(pinOf(block.cid), pin)
        }),
      )
      await step('serve', () =>
        inTurn(wanted, async ({ cid, bytes }) => {
          const [stored] = await Array.fromAsync(blockstore.get(cid))
          return Buffer.compare(stored!, bytes)
        }),
      )
      await step('list pins', () =>
        Array.fromAsync(datastore.query({ prefix: '/pinned-block' }), ({ key }) => `${key}`),
      )
      await step('collect', async () => {
        const removed: string[] = []
        for await (const { cid } of blockstore.getAll()) {
          if (await datastore.has(pinOf(cid))) continue
          await blockstore.delete(cid)
          removed.push(`${cid}`)
        }
        return removed
      })
      await step('close', () => Promise.all([blockstore.close(), datastore.close()]))
    }
  },
}
