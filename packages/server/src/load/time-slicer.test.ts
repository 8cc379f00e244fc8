import { expect, test } from 'vitest'
import { TimeSlicer } from './time-slicer.js'

test('all long work shares one time slice per event loop iteration', async () => {
  let nowMs = 0
  const rounds: (() => void)[] = []
  const defer = (callback: () => void): void => void rounds.push(callback)
  const slicer = new TimeSlicer({
    now: () => nowMs,
    upMs: () => nowMs,
    wallMs: () => nowMs,
    after: () => ({ cancel() {} }),
    defer,
  })
  const done: string[] = []
  const work = async (name: string): Promise<void> => {
    for (let step = 0; step < 3; step++) {
      nowMs += 4
      done.push(name)
      if (slicer.isOver()) await slicer.next()
    }
  }
  const all = [work('a'), work('b')]
  const perRound = [done.splice(0).length]
  while (rounds.length > 0) {
    for (const callback of rounds.splice(0)) callback()
    await new Promise((resolve) => setImmediate(resolve))
    perRound.push(done.splice(0).length)
  }
  await Promise.all(all)
  expect(perRound.reduce((sum, steps) => sum + steps)).toBe(6)
  expect(Math.max(...perRound.slice(1))).toBeLessThanOrEqual(2)
})
