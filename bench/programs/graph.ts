import { times } from '../support/documents.ts'
import { chunksOf, inTurn, type Program, skewedBelow } from './program.ts'

type Term = { value: string }
type Quad = Record<'subject' | 'predicate' | 'object', Term>
type DataFactory = Record<'namedNode' | 'literal', (value: string) => Term> & { quad(...terms: Term[]): Quad }

interface Quadstore {
  open(): Promise<void>
  close(): Promise<void>
  multiPut(quads: Quad[]): Promise<unknown>
  patch(before: Quad, after: Quad): Promise<unknown>
  get(pattern: Partial<Quad>): Promise<{ items: Quad[] }>
}

/** A social graph in RDF. Each fact is a key in each of six indexes, and has no value. */
export const graph: Program = {
  packages: ['quadstore', 'rdf-data-factory'],
  async prepare({ load, scaled, random }) {
    const { Quadstore } = await load<{ Quadstore: new (options: object) => Quadstore }>('quadstore')
    const rdf = new (await load<{ DataFactory: new () => DataFactory }>('rdf-data-factory')).DataFactory()
    const property = (name: string) => rdf.namedNode(`http://xmlns.com/foaf/0.1/${name}`)
    const [name, knows, basedNear] = [property('name'), property('knows'), property('based_near')]
    const people = times(scaled(5_000), (i) => rdf.namedNode(`http://example.org/person/${i}`))
    const cities = times(100, (i) => rdf.namedNode(`http://example.org/city/${i}`))
    const anyOf = (terms: Term[]) => terms[random.below(terms.length)]!
    const facts = people.flatMap((person, i) => [
      rdf.quad(person, name, rdf.literal(`Person ${i}`)),
      rdf.quad(person, basedNear, anyOf(cities)),
      ...times(4, () => rdf.quad(person, knows, anyOf(people))),
    ])
    const visited = times(scaled(4_000), () => people[skewedBelow(random, people.length)]!)
    const joined = times(scaled(500), () => anyOf(people))
    const moves = times(scaled(1_500), () => ({ subject: anyOf(people), city: anyOf(cities) }))

    return async ({ Level, directory, step }) => {
      const store = new Quadstore({ backend: new Level(directory), dataFactory: rdf })
      const find = async (pattern: Partial<Quad>) => (await store.get(pattern)).items
      const objectsOf = async (pattern: Partial<Quad>) => (await find(pattern)).map(({ object }) => object.value).join()
      await step('open', () => store.open())
      await step('import', () => inTurn(chunksOf(facts, 400), (quads) => store.multiPut(quads)))
      await step('describe', () => inTurn(visited, (subject) => objectsOf({ subject })))
      await step('join', () =>
        inTurn(joined, async (subject) => {
          const friends = await find({ subject, predicate: knows })
          return Promise.all(friends.map(({ object }) => objectsOf({ subject: object, predicate: name })))
        }),
      )
      await step('edit', () =>
        inTurn(moves, async ({ subject, city }) => {
          const [home] = await find({ subject, predicate: basedNear })
          return store.patch(home!, rdf.quad(subject, basedNear, city))
        }),
      )
      await step('list', () =>
        inTurn(cities, async (object) => (await find({ predicate: basedNear, object })).map((q) => q.subject.value)),
      )
      await step('close', () => store.close())
    }
  },
}
