import { Buffer } from 'node:buffer'
import { ManualClock } from '@cordillera/base/testing'
import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { MemoryDisk } from './memory-disk.js'
import { OverlayDisk } from './overlay-disk.js'

const offset = fc.oneof(fc.nat(60_000), fc.constantFrom(0, 16_384, 32_768))
const step = fc.record({
  kind: fc.constantFrom('write', 'write', 'truncate', 'read'),
  at: offset,
  length: offset,
  byte: fc.nat(2),
})

it('behaves like a copy of its base, and never changes the base', async () => {
  const property = fc.property(offset, fc.array(step), async (baseBytes, steps) => {
    const clock = new ManualClock()
    const base = new MemoryDisk({ clock })
    const original = Buffer.alloc(baseBytes, 'abcdefg')
    base.place('file', original)
    const disk = await clock.run(OverlayDisk.over(base))
    await disk.rename('file', 'moved')
    const file = await disk.open('moved', { create: false })
    let model = Buffer.from(original)
    for (const { kind, at, length, byte } of [...steps, { kind: 'read', at: 0, length: 1 << 17, byte: 0 }]) {
      const bytes = Buffer.alloc(length, kind === 'read' ? 0xff : byte)
      if (kind === 'read') {
        const count = await clock.run(file.read(bytes, at))
        expect(bytes.subarray(0, count).equals(model.subarray(at, at + length))).toBe(true)
      } else if (kind === 'truncate') {
        await file.truncate(at)
        model = Buffer.concat([model, Buffer.alloc(at)], at)
      } else if (length > 0) {
        await clock.run(file.write([bytes.subarray(0, 5), bytes.subarray(5)], at))
        model = Buffer.concat([model, Buffer.alloc(1)], Math.max(model.length, at + length)).fill(byte, at, at + length)
      }
    }
    expect([base.names(), base.contents('file').equals(original)]).toEqual([['file'], true])
  })
  await fc.assert(property)
})
