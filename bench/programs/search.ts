import { times } from '../support/documents.ts'
import { chunksOf, inTurn, type Program, skewedBelow } from './program.ts'

interface SearchIndex {
  INDEX: { STORE: { close(): Promise<void> } }
  VERSION_VALIDATED: Promise<unknown>
  PUT(documents: object[]): Promise<unknown>
  DELETE(id: string): Promise<unknown>
  SEARCH(words: string[], options: object): Promise<unknown>
  DICTIONARY(range: object): Promise<unknown>
}

const VOCABULARY = 10_000

/** A full-text index of articles. Each word has a list of its documents, which writes rewrite. */
export const search: Program = {
  packages: ['search-index'],
  async prepare({ load, scaled, random }) {
    const { SearchIndex } = await load<{ SearchIndex: new (options: object) => SearchIndex }>('search-index')
    const letter = () => String.fromCharCode(97 + random.below(26))
    const vocabulary = times(VOCABULARY, () => times(3 + random.below(7), letter).join(''))
    const words = (count: number) => times(count, () => vocabulary[skewedBelow(random, VOCABULARY)]!)
    const article = (i: number) => ({ _id: `article-${i}`, title: words(5).join(' '), body: words(60).join(' ') })
    const articles = times(scaled(800), article)
    const queries = times(scaled(1_500), () => words(1 + random.below(2)))
    const prefixes = words(scaled(500)).map((word) => word.slice(0, 2))
    const edits = times(scaled(60), () => article(random.below(articles.length)))

    return async ({ Level, directory, step }) => {
      const index = new SearchIndex({ name: directory, Level })
      await step('open', async () => void (await index.VERSION_VALIDATED))
      await step('index', () => inTurn(chunksOf(articles, 50), (documents) => index.PUT(documents)))
      await step('search', () =>
        inTurn(queries, (query) => index.SEARCH(query, { PAGE: { NUMBER: 0, SIZE: 10 }, DOCUMENTS: true })),
      )
      await step('suggest', () =>
        inTurn(prefixes, (prefix) => index.DICTIONARY({ VALUE: { GTE: prefix, LTE: `${prefix}zzzzzzzz` } })),
      )
      await step('edit', () => inTurn(edits, async (edit) => [await index.DELETE(edit._id), await index.PUT([edit])]))
      await step('close', () => index.INDEX.STORE.close())
    }
  },
}
