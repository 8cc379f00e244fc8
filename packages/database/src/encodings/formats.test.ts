import { Buffer } from 'node:buffer'
import { HEADROOM_BYTES } from '@cordillera/base'
import { expect, onTestFinished, test } from 'vitest'
import { storedValueOf } from './formats.js'

test.each([
  ['a short text', 'é\ud800'.repeat(20)],
  ['a long text', 'é'.repeat(10_000)],
  ['a short buffer', Buffer.alloc(100, 'v')],
  ['a long buffer', Buffer.alloc(20_000, 'v')],
])("a waiting write of %s does not keep Node's buffer pool alive", (_, value) => {
  const { poolSize } = Buffer
  onTestFinished(() => {
    Buffer.poolSize = poolSize
  })
  Buffer.poolSize = 1 << 20
  // This does not fit into the old pool, so Node.js starts a large one.
  Buffer.allocUnsafe(1 << 18)
  const bytes = storedValueOf(value)
  expect(Buffer.compare(bytes, Buffer.from(value))).toBe(0)
  expect(bytes.buffer.byteLength).toBeLessThanOrEqual(Math.max(8_192, HEADROOM_BYTES + bytes.length))
})
