import { hash } from 'node:crypto'
import { times } from '../support/documents.ts'
import { inTurn, type Program, skewedBelow } from './program.ts'

interface Trie {
  get(key: Uint8Array): Promise<Uint8Array | null>
  put(key: Uint8Array, value: Uint8Array): Promise<void>
  checkpoint(): void
  commit(): Promise<void>
  root(): Uint8Array
}

type Operation = { type: 'put'; key: string; value: Uint8Array } | { type: 'del'; key: string }

const ENCODINGS = { keyEncoding: 'utf8', valueEncoding: 'view' }
const CHANGES_PER_BLOCK = 100

/** Ethereum's state: a Merkle Patricia trie, whose nodes are stored under their hashes. */
export const trie: Program = {
  packages: ['@ethereumjs/mpt'],
  async prepare({ load, scaled, random }) {
    const { createMPT } = await load<{ createMPT(options: object): Promise<Trie> }>('@ethereumjs/mpt')
    const addresses = times(scaled(4_000), (i) => hash('sha1', `${i}`, 'buffer'))
    const anyAddress = () => addresses[skewedBelow(random, addresses.length)]!
    const change = () => ({ address: anyAddress(), account: hash('sha512', `${random.u32()}`, 'buffer') })
    const chain = times(scaled(30), () => times(CHANGES_PER_BLOCK, change))
    const loneChanges = times(scaled(500), change)
    const asked = times(scaled(6_000), anyAddress)

    return async ({ Level, directory, step }) => {
      const level = new Level<Uint8Array>(directory)
      // The package leaves this adapter to its users.
      const db = {
        get: (key: string) => level.get(key, ENCODINGS),
        put: (key: string, value: Uint8Array) => level.put(key, value, ENCODINGS),
        del: (key: string) => level.del(key, ENCODINGS),
        batch: (operations: Operation[]) => level.batch(operations, ENCODINGS),
      }
      await step('open', () => level.open())
      const state = await createMPT({ db, valueEncoding: 'view', useKeyHashing: true, useRootPersistence: true })
      await step('run blocks', () =>
        inTurn(chain, async (changes) => {
          state.checkpoint()
          await inTurn(changes, ({ address, account }) => state.put(address, account))
          await state.commit()
          return state.root().toHex()
        }),
      )
      await step('change', () => inTurn(loneChanges, ({ address, account }) => state.put(address, account)))
      await step('look up', () => inTurn(asked, async (address) => (await state.get(address))?.toHex()))
      await step('close', () => level.close())
    }
  },
}
