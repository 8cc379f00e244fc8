import { expect, it } from 'vitest'
import { PeerLives } from './peer-lives.js'

const life = (incarnation: number, recoveredBatch: number, nonce = 1) => ({ incarnation, recoveredBatch, nonce })

it("accepts a reconnect, and a restart that recovered every reported batch", () => {
  const lives = new PeerLives()
  expect(lives.begin(2, life(1, 0))).toBeUndefined()
  expect(lives.begin(2, life(1, 0))).toBeUndefined()
  lives.onDurable(2, 10)
  lives.onDurable(2, 8)
  expect(lives.begin(2, life(2, 9))).toMatch(/through batch 10, and start 2 found 9/)
  expect(lives.begin(2, life(2, 10))).toBeUndefined()
  expect(lives.begin(3, life(1, 0))).toBeUndefined()
})

it("treats the recovered batch as durable, even across skipped incarnations", () => {
  const lives = new PeerLives()
  lives.begin(2, life(4, 50))
  expect(lives.begin(2, life(9, 49))).toBeDefined()
  expect(lives.begin(2, life(9, 50))).toBeUndefined()
})

it("rejects an earlier incarnation and a clone of the current one", () => {
  const lives = new PeerLives()
  lives.begin(2, life(4, 50, 1))
  expect(lives.begin(2, life(3, 60, 1))).toMatch(/start 4 was met before/)
  expect(lives.begin(2, life(4, 50, 2))).toMatch(/another process/)
  // The rejected boots left the history unchanged.
  expect(lives.begin(2, life(4, 50, 1))).toBeUndefined()
})

it("ignores durable batches from an unknown node", () => {
  const lives = new PeerLives()
  lives.onDurable(2, 10)
  expect(lives.begin(2, life(1, 0))).toBeUndefined()
})
