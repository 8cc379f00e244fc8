import { once } from 'node:events'
import { join } from 'node:path'
import { ClassicLevel } from 'classic-level'
import { open } from 'cordillera'
import { Quadstore } from 'quadstore'
import { DataFactory } from 'rdf-data-factory'
import { expect, test } from 'vitest'
import { afterTest, scratchDirectory } from './support/scratch.ts'

/** Quadstore is a third-party graph database that runs on any `abstract-level` store. */
const factory = new DataFactory()
const node = (name: string) => factory.namedNode(`http://example.org/${name}`)
const knows = (who: string, whom: string, graph = 'people') =>
  factory.quad(node(who), node('knows'), node(whom), node(graph))
const aged = (who: string, age: number) =>
  factory.quad(node(who), node('age'), factory.literal(`${age}`, node('number')), node('people'))

type Backend = ConstructorParameters<typeof Quadstore>[0]['backend']

async function work(backend: Backend): Promise<unknown[]> {
  const store = new Quadstore({ backend, dataFactory: factory })
  await store.open()
  const seen: unknown[] = []
  const query = async (...pattern: Parameters<Quadstore['get']>): Promise<void> => {
    const { items } = await store.get(...pattern)
    seen.push(items.map(({ subject, object, graph }) => [subject.value, object.value, graph.value]))
  }
  await store.put(knows('ada', 'grace'))
  await store.multiPut([
    knows('grace', 'ada'),
    knows('grace', 'joan'),
    aged('ada', 36),
    aged('joan', 80),
    aged('grace', 85),
  ])
  await query({ subject: node('grace') })
  await query({ predicate: node('knows'), object: node('ada') })
  await store.patch(knows('grace', 'joan'), knows('grace', 'joan', 'past'))
  await store.del(aged('joan', 80))
  await query({}, { limit: 3, reverse: true })
  await query({ graph: node('past') })
  await once(store.removeMatches(node('grace')), 'end')
  await query({})
  await store.close()
  return seen
}

test('quadstore returns the same results as on classic-level', async () => {
  const directory = scratchDirectory()
  const ours = open(join(directory, 'ours'))
  afterTest(() => ours.close())
  const theirs = new ClassicLevel(join(directory, 'theirs'))
  const [found, expected] = [await work(ours), await work(theirs as unknown as Backend)]
  expect(expected.map((items) => (items as unknown[]).length)).toEqual([3, 1, 3, 1, 2])
  expect(found).toEqual(expected)
})
