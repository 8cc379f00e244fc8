import { expect, it } from 'vitest'
import { PeerRollbackDetector } from './peer-rollback-detector.js'

const boot = (incarnation: number, recoveredBatch: number, nonce = 1) => ({ incarnation, recoveredBatch, nonce })

it('accepts a reconnect, and a restart that recovered every reported batch', () => {
  const detector = new PeerRollbackDetector()
  expect(detector.begin(2, boot(1, 0))).toBeUndefined()
  expect(detector.begin(2, boot(1, 0))).toBeUndefined()
  detector.onDurable(2, 10)
  detector.onDurable(2, 8)
  expect(detector.begin(2, boot(2, 9))).toMatch(/through batch 10, but now ends at 9/)
  expect(detector.begin(2, boot(2, 10))).toBeUndefined()
  expect(detector.begin(3, boot(1, 0))).toBeUndefined()
})

it('treats the recovered batch as durable, even across skipped incarnations', () => {
  const detector = new PeerRollbackDetector()
  detector.begin(2, boot(4, 50))
  expect(detector.begin(2, boot(9, 49))).toBeDefined()
  expect(detector.begin(2, boot(9, 50))).toBeUndefined()
})

it('rejects an earlier incarnation and a clone of the current one', () => {
  const detector = new PeerRollbackDetector()
  detector.begin(2, boot(4, 50, 1))
  expect(detector.begin(2, boot(3, 60, 1))).toMatch(/after incarnation 4/)
  expect(detector.begin(2, boot(4, 50, 2))).toMatch(/another process/)
  // The rejected boots left the known state unchanged.
  expect(detector.begin(2, boot(4, 50, 1))).toBeUndefined()
})

it('ignores durable batches from an unknown node', () => {
  const detector = new PeerRollbackDetector()
  detector.onDurable(2, 10)
  expect(detector.begin(2, boot(1, 0))).toBeUndefined()
})
