import { Buffer } from 'node:buffer'
import { sleep } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { describe, expect, it } from 'vitest'
import { MemoryEngine } from './memory-engine.js'

function put(engine: MemoryEngine, key: string, value: string): Promise<void> {
  const batch = engine.batch()
  batch.put(key, Buffer.from(value))
  return batch.write()
}

describe('the memory engine', () => {
  it('loses a visible but unsynced write in a crash', async () => {
    const clock = new ManualClock()
    const engine = new MemoryEngine({ clock, writeDelayMs: 5 })
    await clock.run(put(engine, 'a', 'durable'))
    let ended = false
    const onEnd = (): void => {
      ended = true
    }
    put(engine, 'a', 'visible').then(onEnd, onEnd)
    while (engine.get('a')?.toString() !== 'visible') await clock.next()
    const after = engine.crash()
    await clock.run(sleep(clock, 100))
    expect(after.get('a')?.toString()).toBe('durable')
    expect(ended).toBe(false)
    expect(() => engine.get('a')).toThrow()
  })

  it('keeps visible writes after a kill', async () => {
    const clock = new ManualClock()
    const engine = new MemoryEngine({ clock, writeDelayMs: 5 })
    void put(engine, 'a', 'visible')
    while (engine.get('a') === undefined) await clock.next()
    expect(engine.kill().get('a')?.toString()).toBe('visible')
  })

  it('resumes stalled writes in order, or loses them in a crash', async () => {
    const clock = new ManualClock()
    const engine = new MemoryEngine({ clock })
    engine.stallWrites()
    const first = put(engine, 'a', '1')
    const second = put(engine, 'a', '2')
    await clock.run(sleep(clock, 100))
    expect(engine.get('a')).toBeUndefined()
    engine.releaseWrites()
    await clock.run(first)
    await clock.run(second)
    expect(engine.get('a')?.toString()).toBe('2')
    engine.stallWrites()
    void put(engine, 'a', '3')
    await clock.run(sleep(clock, 100))
    const after = engine.kill()
    engine.releaseWrites()
    await clock.run(sleep(clock, 100))
    expect(after.get('a')?.toString()).toBe('2')
  })

  it('fails writes atomically until the fault is cleared', async () => {
    const clock = new ManualClock()
    const engine = new MemoryEngine({ clock })
    engine.failWrites(new Error('EIO'))
    await expect(clock.run(put(engine, 'a', '1'))).rejects.toThrow('EIO')
    expect(engine.get('a')).toBeUndefined()
    engine.failWrites(undefined)
    await clock.run(put(engine, 'a', '2'))
    expect(engine.get('a')?.toString()).toBe('2')
  })
})
