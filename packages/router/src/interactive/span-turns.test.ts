import { beforeEach, expect, it } from 'vitest'
import { SpanTurns, type SpanWrite, type Turn } from './span-turns.js'

let turns: SpanTurns
beforeEach(() => {
  turns = new SpanTurns()
})

function scanning(start: string, end: string, pace: SpanWrite['pace'] = 'quick'): SpanWrite {
  return { span: { start, end }, keys: [start], pace }
}

function committing(key: string, turn = turns.choose(scanning('', ''), undefined)): Turn {
  turns.remember(turn, [{ ...scanning('', '~'), keys: [key] }], 'committing')
  return turn
}

it('a transaction joins the oldest turn that remembers a key in its span', () => {
  const [older, newer] = [committing('m'), committing('c')]
  expect(turns.choose(scanning('a', 'z'), undefined)).toBe(older)
  expect(turns.choose(scanning('a', 'm'), undefined)).toBe(newer)
})

it('a span without a remembered key starts a new turn, as does another pace', () => {
  const turn = committing('m')
  expect(turns.choose(scanning('n', 'z'), undefined)).toBeGreaterThan(turn)
  expect(turns.choose(scanning('a', 'z', 'slow'), undefined)).toBeGreaterThan(turn)
})

it('a holder gives up its turn only for an older one', () => {
  const [older, held] = [committing('a'), committing('b'), committing('c')]
  expect(turns.choose(scanning('c', 'z'), held)).toBe(held)
  expect(turns.choose(scanning('a', 'z'), held)).toBe(older)
})

it('a commit replaces the remembered keys, and a lost attempt adds to them', () => {
  const turn = committing('5')
  turns.remember(turn, [{ ...scanning('', '~'), keys: ['2'] }], 'lost')
  expect([scanning('5', '6'), scanning('2', '3')].map((write) => turns.choose(write, undefined))).toEqual([turn, turn])
  committing('6', turn)
  expect(turns.choose(scanning('0', '6'), undefined)).not.toBe(turn)
})

it('a turn that ends takes no key away from another that remembers it too', () => {
  const [older, newer] = [committing('m'), committing('m')]
  turns.forget(newer)
  expect(turns.choose(scanning('a', 'z'), undefined)).toBe(older)
  turns.forget(older)
  expect(turns.choose(scanning('a', 'z'), undefined)).toBeGreaterThan(newer)
})

it('a holder that writes into many spans does not draw the others into its queue', () => {
  const turn = turns.choose(scanning('a', 'b'), undefined)
  turns.remember(turn, [scanning('a', 'b')], 'committing')
  for (const attempt of ['lost', 'committing'] as const) {
    turns.remember(turn, [{ ...scanning('a', 'z'), keys: ['a1', 'b1', 'c1'] }], attempt)
    expect(turns.choose(scanning('a', 'b'), undefined)).toBe(turn)
    expect(turns.choose(scanning('b', 'c'), undefined)).not.toBe(turn)
  }
})
