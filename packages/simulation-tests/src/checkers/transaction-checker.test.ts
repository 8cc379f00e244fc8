import { expect, it } from 'vitest'
import { checkTransactions, type RecordedTransaction } from './transaction-checker.js'

const first: RecordedTransaction = {
  name: 'first',
  isolation: 'serializable',
  at: 10,
  version: 20,
  seen: new Map([['a', undefined]]),
  wrote: new Map([['a', '1']]),
}

it('accepts serial transactions', () => {
  const second = {
    ...first,
    name: 'second',
    at: 25,
    version: 30,
    seen: new Map([['a', '1']]),
    wrote: new Map([['a', undefined]]),
  }
  const third = { ...second, name: 'third', at: 35, version: 0, seen: new Map([['a', undefined]]) }
  expect(checkTransactions([third, second, first])).toEqual([])
})

it('reports lost updates, write skew and torn snapshots', () => {
  const late = { ...first, at: 15, version: 30, wrote: new Map([['b', '2']]) }
  const all = [
    checkTransactions([first, { ...late, name: 'a lost update', isolation: 'snapshot', wrote: first.wrote }]),
    checkTransactions([first, { ...late, name: 'a write skew' }]),
    checkTransactions([first, { ...late, name: 'write skew by snapshots', isolation: 'snapshot' }]),
    checkTransactions([first, { ...late, name: 'a stale reader', at: 25, version: 0 }]),
  ]
  expect(all).toEqual([
    ['lost update: a lost update (15 to 30) wrote a over 20'],
    ['not serializable: a write skew has read a=undefined, which was 1 at 29'],
    [],
    ['torn snapshot: a stale reader has read a=undefined, which was 1 at 25'],
  ])
})
