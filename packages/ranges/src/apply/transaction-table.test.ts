import { type Key, SeededRandom } from '@cordillera/base'
import { expect, it, vi } from 'vitest'
import { type Span, spanContains } from '../descriptors/descriptor.js'
import { type Intent, TransactionTable } from './transaction-table.js'

const keyOf = (i: number): Key => `${i}`.padStart(6, '0')

function intentOn(key: Key): Intent {
  const transaction = { nodeId: 1, incarnation: 1, sequence: 1 }
  return { transaction, primaryKey: key, mutation: { kind: 'delete', key }, since: 1, version: 0, isClosed: false }
}

function keysWithin(table: TransactionTable, span: Span): Key[] {
  const keys: Key[] = []
  table.forEachIntentWithin(span, ({ mutation }) => keys.push(mutation.key))
  return keys.sort()
}

it('finds each intent of a span once, while intents come and go', () => {
  const random = new SeededRandom(1)
  const table = new TransactionTable()
  for (let round = 0; round < 300; round++) {
    for (let i = 0; i < 50; i++) {
      const key = keyOf(random.below(1_500))
      const [held] = table.intentsOf(key)
      if (held === undefined) table.addIntent(intentOn(key))
      else table.removeIntent(held)
    }
    const from = random.below(1_500)
    const span = { start: keyOf(from), end: round % 5 === 0 ? null : keyOf(from + random.below(200)) }
    const all = Array.from(table.intents(), ({ mutation }) => mutation.key)
    expect(keysWithin(table, span)).toEqual(all.filter((key) => spanContains(span, key)).sort())
  }
})

it('compares few keys to find the intents of a narrow span', () => {
  const table = new TransactionTable()
  for (let i = 0; i < 40_000; i++) table.addIntent(intentOn(keyOf((i * 7_919) % 40_000)))
  const walk = vi.spyOn(table, 'forEachIntent')
  let comparisons = 0
  for (let i = 0; i < 1_000; i++) {
    const start = keyOf(i)
    const span = {
      get start() {
        comparisons++
        return start
      },
      end: keyOf(i + 1),
    }
    expect(keysWithin(table, span)).toEqual([start])
  }
  expect(walk).not.toHaveBeenCalled()
  expect(comparisons).toBeLessThan(100_000)
})
