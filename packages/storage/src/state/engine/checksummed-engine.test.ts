import { Buffer } from 'node:buffer'
import { ManualClock } from '@cordillera/base/testing'
import { describe, expect, it } from 'vitest'
import { ChecksummedEngine } from './checksummed-engine.js'
import { BATCHES, batchKey } from './engine-keys.js'
import { MemoryEngine } from './memory-engine.js'

class Fixture {
  readonly clock = new ManualClock()
  below = new MemoryEngine({ clock: this.clock })
  engine!: ChecksummedEngine

  static async start(): Promise<Fixture> {
    const fixture = new Fixture()
    await fixture.open()
    return fixture
  }

  async open(): Promise<void> {
    this.engine = await this.clock.run(ChecksummedEngine.open(this.below))
  }

  async restart(): Promise<void> {
    this.below = this.below.crash()
    await this.open()
  }

  async put(key: string, value: string): Promise<void> {
    const batch = this.engine.batch()
    batch.put(key, Buffer.from(value))
    await this.clock.run(batch.write())
  }

  /** Changes a row directly in the underlying engine. */
  async damage(key: string, change: (row: Uint8Array) => Uint8Array | undefined): Promise<void> {
    const batch = this.below.batch()
    const row = change(this.below.get(key)!)
    if (row === undefined) batch.delete(key)
    else batch.put(key, row)
    await this.clock.run(batch.write())
  }

  async batches(): Promise<number> {
    const snapshot = this.below.snapshot()
    const iterator = snapshot.iterate({ ...BATCHES, reverse: false })
    const { length } = await this.clock.run(iterator.next(1_000_000))
    return length
  }

  async scan(): Promise<string[]> {
    const snapshot = this.engine.snapshot()
    const iterator = snapshot.iterate({ start: 'k', end: 'l', reverse: false })
    const rows = await this.clock.run(iterator.next(100))
    return rows.map(([key, value]) => `${key}=${Buffer.from(value)}`)
  }
}

const damaged = { code: 'STATE_DAMAGED' }

describe('rows', () => {
  it('round-trip', async () => {
    const fixture = await Fixture.start()
    await fixture.put('k1', 'a value')
    await fixture.put('k2', '')
    expect(Buffer.from(fixture.engine.get('k1')!).toString()).toBe('a value')
    expect(fixture.engine.get('k0')).toBeUndefined()
    expect(await fixture.scan()).toEqual(['k1=a value', 'k2='])
  })

  it('are rejected if any bit flips', async () => {
    const fixture = await Fixture.start()
    await fixture.put('k1', 'value')
    const length = fixture.below.get('k1')!.length
    for (let bit = 0; bit < 8 * length; bit++) {
      const flip = (row: Uint8Array): Uint8Array => {
        row[bit >> 3]! ^= 1 << (bit & 7)
        return row
      }
      await fixture.damage('k1', flip)
      expect(() => fixture.engine.get('k1')).toThrow(expect.objectContaining(damaged))
      await expect(fixture.scan()).rejects.toMatchObject(damaged)
      await fixture.damage('k1', flip)
    }
    expect(await fixture.scan()).toEqual(['k1=value'])
  })

  it('are rejected if truncated or stored under another key', async () => {
    const fixture = await Fixture.start()
    await fixture.put('k1', 'value')
    await fixture.put('k2', 'value')
    const other = fixture.below.get('k2')!
    await fixture.damage('k1', () => other)
    expect(() => fixture.engine.get('k1')).toThrow(expect.objectContaining(damaged))
    await fixture.damage('k1', (row) => row.subarray(0, 3))
    expect(() => fixture.engine.get('k1')).toThrow(expect.objectContaining(damaged))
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
      const fixture = await Fixture.start()
      for (let i = 1; i <= 5; i++) await fixture.put(`k${i}`, 'value')
      await fixture.damage(batchKey(lost), () => undefined)
      if (isNoticed) await expect(fixture.restart()).rejects.toMatchObject(damaged)
      else await fixture.restart()
    }
  })

  it('is detected again on every open', async () => {
    const fixture = await Fixture.start()
    for (let i = 1; i <= 5; i++) await fixture.put(`k${i}`, 'value')
    await fixture.damage(batchKey(3), () => undefined)
    for (let i = 0; i < 3; i++) await expect(fixture.restart()).rejects.toMatchObject(damaged)
  })

  it('is detected if it was the first after a restart', async () => {
    const fixture = await Fixture.start()
    await fixture.put('k1', 'value')
    await fixture.restart()
    for (let i = 2; i <= 4; i++) await fixture.put(`k${i}`, 'value')
    await fixture.damage(batchKey(2), () => undefined)
    await expect(fixture.restart()).rejects.toMatchObject(damaged)
  })
})

it('deletes old batch markers after a restart', async () => {
  const fixture = await Fixture.start()
  for (let i = 0; i < 1_500; i++) await fixture.put('k', 'value')
  expect(await fixture.batches()).toBe(1_500)
  await fixture.restart()
  for (let i = 0; i < 3; i++) await fixture.put('k', 'value')
  expect(await fixture.batches()).toBe(3)
  await fixture.restart()
  expect(Buffer.from(fixture.engine.get('k')!).toString()).toBe('value')
})
