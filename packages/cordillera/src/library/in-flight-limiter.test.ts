import type { AdmissionController } from '@cordillera/router'
import { expect, it } from 'vitest'
import { InFlightLimiter } from './in-flight-limiter.js'

function windowOf(operationsMax: number, bytesMax: number): { limiter: InFlightLimiter; seen: string[] } {
  const seen: string[] = []
  const [onBusy, onIdle] = [() => seen.push('busy'), () => seen.push('idle')]
  return { limiter: new InFlightLimiter({ operationsMax, bytesMax, onBusy, onIdle }), seen }
}

it('starts operations up to the limit, and queues the others in order', () => {
  const { limiter, seen } = windowOf(2, 100)
  for (const name of ['a', 'b', 'c', 'd']) limiter.enter(10, () => seen.push(name))
  expect(seen).toEqual(['busy', 'a', 'b'])
  limiter.leave(10)
  expect(seen.slice(3)).toEqual(['c'])
  for (let i = 0; i < 3; i++) limiter.leave(10)
  expect(seen.slice(3)).toEqual(['c', 'd', 'idle'])
})

it('runs an oversized operation alone, and lets nothing overtake it', () => {
  const { limiter, seen } = windowOf(10, 100)
  limiter.enter(60, () => seen.push('a'))
  limiter.enter(150, () => seen.push('large'))
  limiter.enter(1, () => seen.push('b'))
  expect(seen).toEqual(['busy', 'a'])
  limiter.leave(60)
  expect(seen).toEqual(['busy', 'a', 'large'])
  limiter.leave(150)
  expect(seen).toEqual(['busy', 'a', 'large', 'b'])
})

it('keeps the order when one operation starts another', () => {
  const { limiter, seen } = windowOf(1, 100)
  limiter.enter(1, () => seen.push('a'))
  limiter.enter(1, () => {
    seen.push('b')
    limiter.enter(1, () => seen.push('d'))
  })
  limiter.enter(1, () => seen.push('c'))
  for (let i = 0; i < 4; i++) limiter.leave(1)
  expect(seen.filter((name) => name !== 'busy')).toEqual(['a', 'b', 'c', 'd', 'idle'])
})

it('starts each operation of a long queue once, in order', () => {
  const { limiter, seen } = windowOf(3, 1_000)
  for (let i = 0; i < 10_000; i++) limiter.enter(1, () => seen.push(`${i}`))
  for (let i = 0; i < 10_000; i++) limiter.leave(1)
  expect(seen).toEqual(['busy', ...Array.from({ length: 10_000 }, (_, i) => `${i}`), 'idle'])
})

it('does not overflow the stack when a stopped node refuses a long queue synchronously', () => {
  const { limiter, seen } = windowOf(1, 100)
  limiter.enter(1, () => {})
  for (let i = 0; i < 50_000; i++) limiter.enter(1, () => limiter.leave(1))
  limiter.leave(1)
  expect(seen).toEqual(['busy', 'idle'])
})

it('urgent operations never wait', () => {
  const { limiter, seen } = windowOf(1, 100)
  for (const name of ['stuck', 'waiting', 'urgent']) limiter.enter(0, () => seen.push(name), [], name === 'urgent')
  expect(seen).toEqual(['busy', 'stuck', 'urgent'])
})

it('operations on healthy ranges overtake those on a lost one, which keep their order', () => {
  const { limiter, seen } = windowOf(1, 100)
  const lost = { operations: 0, bytes: 0 }
  const onMeasured = new Set<() => void>()
  const lostRangeOf = (key: string) => (lost.operations > 0 && key.startsWith('lost') ? 6 : undefined)
  limiter.follow({ lost, onMeasured, lostRangeOf } as AdmissionController)
  const measure = (operations: number): void => {
    lost.operations = operations
    for (const listener of onMeasured) listener()
  }
  for (const key of ['lost 1', 'lost 2', 'a', 'lost 3', 'b']) limiter.enter(0, () => seen.push(key), key)
  measure(1)
  expect(seen.splice(0)).toEqual(['busy', 'lost 1', 'a'])
  measure(1)
  for (let i = 0; i < 3; i++) limiter.leave(0)
  expect(seen.splice(0)).toEqual(['b'])
  measure(0)
  for (let i = 0; i < 2; i++) limiter.leave(0)
  expect(seen).toEqual(['lost 2', 'lost 3', 'idle'])
})
