import { describe, expect, test } from 'vitest'
import { LoadLimit } from './load-limit.js'

/** A node that serves requests in order at a fixed rate, simulated in steps of 10 ms. */
class SlowNode {
  nowMs = 5_000
  served = 0
  servedMs = 0
  refused = 0
  /** Requests that wait for a leaderless range. */
  stuck = 0
  readonly limit = new LoadLimit(this)
  /** Arrival times. */
  readonly waiting: number[] = []

  /** The rates are in requests per second. */
  run(ms: number, arriving: number, serving: number): void {
    let due = 0
    let done = 0
    for (const endMs = this.nowMs + ms; this.nowMs < endMs; this.nowMs += 10) {
      for (due += arriving / 100; due >= 1; due--) this.arrive()
      for (done += serving / 100; done >= 1; done--) {
        const cameAtMs = this.waiting.shift()
        if (cameAtMs === undefined) continue
        this.served++
        this.servedMs += this.nowMs - cameAtMs
      }
    }
  }

  arrive(): void {
    if (this.limit.refusal(this.nowMs, this.stuck + this.waiting.length) === undefined) this.waiting.push(this.nowMs)
    else this.refused++
  }
}

describe('a node that serves 3,000 requests a second', () => {
  test('sheds excess load once the queue is a second long, and keeps its throughput', () => {
    const node = new SlowNode()
    node.run(5_000, 6_000, 3_000)
    expect(node.refused).toBeGreaterThan(0)
    const { refused, served } = node
    node.run(10_000, 6_000, 3_000)
    expect(node.served - served).toBe(30_000)
    expect(node.refused - refused).toBeGreaterThan(29_000)
    expect(node.waiting.length).toBeGreaterThan(2_000)
    expect(node.waiting.length).toBeLessThanOrEqual(3_100)
  })

  test('stops refusing when the load drops', () => {
    const node = new SlowNode()
    node.run(10_000, 6_000, 3_000)
    node.run(3_000, 1_000, 3_000)
    const { refused } = node
    node.run(10_000, 2_900, 3_000)
    expect(node.refused).toBe(refused)
  })

  test('accepts a burst after an idle period', () => {
    const node = new SlowNode()
    node.run(1_000, 100, 3_000)
    node.run(20_000, 0, 3_000)
    for (let i = 0; i < 4_000; i++) node.arrive()
    node.run(5_000, 100, 3_000)
    expect(node.refused).toBe(0)
  })

  test('accepts a burst after recovering from an overload', () => {
    const node = new SlowNode()
    node.run(5_000, 6_000, 3_000)
    expect(node.refused).toBeGreaterThan(0)
    node.run(2_000, 0, 3_000)
    const { refused } = node
    for (let i = 0; i < 4_000; i++) node.arrive()
    expect(node.refused).toBe(refused)
  })

  test('does not mistake a leaderless range for an overload', () => {
    const node = new SlowNode()
    node.run(1_000, 1_000, 3_000)
    node.stuck = 4_500
    node.run(10_000, 1_000, 3_000)
    expect(node.refused).toBe(0)
  })

  test('stops refusing when only a leaderless range has a backlog', () => {
    const node = new SlowNode()
    node.run(5_000, 6_000, 3_000)
    node.stuck = 2_500
    node.run(2_000, 100, 3_000)
    const { refused } = node
    node.stuck = 4_500
    node.run(5_000, 1_000, 3_000)
    expect(node.refused).toBe(refused)
  })

  test('refuses nothing while an election stalls all requests', () => {
    const node = new SlowNode()
    node.run(2_000, 1_000, 3_000)
    node.run(2_000, 1_000, 0)
    expect([node.waiting.length, node.refused]).toEqual([2_000, 0])
  })
})
