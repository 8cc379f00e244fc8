import { times } from '../support/documents.ts'
import { inTurn, type Program, skewedBelow } from './program.ts'

interface YDoc {
  clientID: number
  getText(): { length: number; insert(at: number, text: string): void; toString(): string }
  on(event: 'update', listener: (update: Uint8Array) => void): void
}

interface Persistence {
  storeUpdate(name: string, update: Uint8Array): Promise<number>
  getYDoc(name: string): Promise<YDoc>
  getAllDocNames(): Promise<string[]>
  flushDocument(name: string): Promise<void>
  destroy(): Promise<void>
}

type PersistenceClass = new (directory: string, options: object) => Persistence

/** The server of a collaborative editor. It appends each edit to its document's log. */
export const documentLog: Program = {
  packages: ['y-leveldb', 'yjs'],
  async prepare({ load, scaled, random }) {
    const { LeveldbPersistence } = await load<{ LeveldbPersistence: PersistenceClass }>('y-leveldb')
    const { Doc } = await load<{ Doc: new () => YDoc }>('yjs')
    const edits: { name: string; update: Uint8Array }[] = []
    const texts = times(scaled(50), (i) => {
      const document = new Doc()
      document.clientID = i + 1
      document.on('update', (update) => edits.push({ name: `document-${i}`, update }))
      return document.getText()
    })
    for (let i = 0; i < scaled(8_000); i++) {
      const text = texts[skewedBelow(random, texts.length)]!
      text.insert(random.below(text.length + 1), `${random.u32().toString(36)} `)
    }

    return async ({ Level, directory, step }) => {
      const persistence = new LeveldbPersistence(directory, { Level })
      const names = () => persistence.getAllDocNames()
      const loadAll = async () =>
        inTurn(await names(), async (name) => `${(await persistence.getYDoc(name)).getText()}`)
      await step('open', names)
      await step('type', () => inTurn(edits, ({ name, update }) => persistence.storeUpdate(name, update)))
      await step('load', loadAll)
      await step('compact', async () => inTurn(await names(), (name) => persistence.flushDocument(name)))
      await step('load again', loadAll)
      await step('close', () => persistence.destroy())
    }
  },
}
