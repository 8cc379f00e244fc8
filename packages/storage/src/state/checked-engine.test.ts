import { Buffer } from 'node:buffer'
import { describe, expect, it } from 'vitest'
import { CheckedEngine } from './checked-engine.js'
import { BATCHES, batchKey } from './engine-keys.js'
import { MemoryEngine } from './memory-engine.js'
import { ManualClock } from './testing/manual-clock.js'

class Bench {
  readonly clock = new ManualClock()
  below = new MemoryEngine({ clock: this.clock })
  engine!: CheckedEngine

  static async start(): Promise<Bench> {
    const bench = new Bench()
    await bench.open()
    return bench
  }

  async open(): Promise<void> {
    this.engine = await this.clock.until(CheckedEngine.open(this.below))
  }

  async restart(): Promise<void> {
    this.below = this.below.crash()
    await this.open()
  }

  async put(key: string, value: string): Promise<void> {
    const batch = this.engine.batch()
    batch.put(key, Buffer.from(value))
    await this.clock.until(batch.write())
  }

  /** Changes a row directly in the underlying engine. */
  async spoil(key: string, change: (row: Uint8Array) => Uint8Array | undefined): Promise<void> {
    const batch = this.below.batch()
    const row = change(this.below.get(key)!)
    if (row === undefined) batch.delete(key)
    else batch.put(key, row)
    await this.clock.until(batch.write())
  }

  async batches(): Promise<number> {
    const snapshot = this.below.snapshot()
    const iterator = snapshot.iterate({ ...BATCHES, reverse: false })
    const { length } = await this.clock.until(iterator.next(1_000_000))
    return length
  }

  async scan(): Promise<string[]> {
    const snapshot = this.engine.snapshot()
    const iterator = snapshot.iterate({ start: 'k', end: 'l', reverse: false })
    const rows = await this.clock.until(iterator.next(100))
    return rows.map(([key, value]) => `${key}=${Buffer.from(value)}`)
  }
}

const damaged = { code: 'STATE_DAMAGED' }

describe('rows', () => {
  it('round-trip', async () => {
    const bench = await Bench.start()
    await bench.put('k1', 'a value')
    await bench.put('k2', '')
    expect(Buffer.from(bench.engine.get('k1')!).toString()).toBe('a value')
    expect(bench.engine.get('k0')).toBeUndefined()
    expect(await bench.scan()).toEqual(['k1=a value', 'k2='])
  })

  it('are rejected if any bit flips', async () => {
    const bench = await Bench.start()
    await bench.put('k1', 'value')
    const length = bench.below.get('k1')!.length
    for (let bit = 0; bit < 8 * length; bit++) {
      const flip = (row: Uint8Array): Uint8Array => {
        row[bit >> 3]! ^= 1 << (bit & 7)
        return row
      }
      await bench.spoil('k1', flip)
      expect(() => bench.engine.get('k1')).toThrow(expect.objectContaining(damaged))
      await expect(bench.scan()).rejects.toMatchObject(damaged)
      await bench.spoil('k1', flip)
    }
    expect(await bench.scan()).toEqual(['k1=value'])
  })

  it('are rejected if truncated or stored under another key', async () => {
    const bench = await Bench.start()
    await bench.put('k1', 'value')
    await bench.put('k2', 'value')
    const other = bench.below.get('k2')!
    await bench.spoil('k1', () => other)
    expect(() => bench.engine.get('k1')).toThrow(expect.objectContaining(damaged))
    await bench.spoil('k1', (row) => row.subarray(0, 3))
    expect(() => bench.engine.get('k1')).toThrow(expect.objectContaining(damaged))
  })
})

describe('a lost batch', () => {
  it('is detected on open, unless it was the last one', async () => {
    for (const [lost, isNoticed] of [
      [1, true],
      [2, true],
      [4, true],
      [5, false],
    ] as const) {
      const bench = await Bench.start()
      for (let i = 1; i <= 5; i++) await bench.put(`k${i}`, 'value')
      await bench.spoil(batchKey(lost), () => undefined)
      if (isNoticed) await expect(bench.restart()).rejects.toMatchObject(damaged)
      else await bench.restart()
    }
  })

  it('is detected again on every open', async () => {
    const bench = await Bench.start()
    for (let i = 1; i <= 5; i++) await bench.put(`k${i}`, 'value')
    await bench.spoil(batchKey(3), () => undefined)
    for (let i = 0; i < 3; i++) await expect(bench.restart()).rejects.toMatchObject(damaged)
  })

  it('is detected if it was the first after a restart', async () => {
    const bench = await Bench.start()
    await bench.put('k1', 'value')
    await bench.restart()
    for (let i = 2; i <= 4; i++) await bench.put(`k${i}`, 'value')
    await bench.spoil(batchKey(2), () => undefined)
    await expect(bench.restart()).rejects.toMatchObject(damaged)
  })
})

it('deletes old batch markers after a restart', async () => {
  const bench = await Bench.start()
  for (let i = 0; i < 1_500; i++) await bench.put('k', 'value')
  expect(await bench.batches()).toBe(1_500)
  await bench.restart()
  for (let i = 0; i < 3; i++) await bench.put('k', 'value')
  expect(await bench.batches()).toBe(3)
  await bench.restart()
  expect(Buffer.from(bench.engine.get('k')!).toString()).toBe('value')
})
