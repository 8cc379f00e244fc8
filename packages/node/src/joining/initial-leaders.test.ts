import { spanContains } from '@cordillera/ranges'
import { expect, test } from 'vitest'
import { bootstrapDocument } from './bootstrap-document.js'

const NODES = [1, 2, 3].map((nodeId) => ({ nodeId, peerAddress: '', httpAddress: '', locality: '' }))

test.each([
  ['words', ['user', 'order', 'session', 'product', 'tenant', 'invoice']],
  ['numbers', [...'0123456789']],
  ['hashes', [...'0123456789abcdef']],
])('no initial leader gets more than 80 percent of %s', (_, keys) => {
  for (const ranges of [4, 8, 16, 32, 64]) {
    const { descriptors } = bootstrapDocument('', NODES, ranges)
    const holders = keys.map((key) => descriptors.find((range) => spanContains(range, `default\x00${key}:1`))!)
    for (const { nodeId } of NODES) {
      const led = holders.filter(({ replicas }) => replicas[0]!.nodeId === nodeId)
      expect(led.length / keys.length, `${ranges} ranges`).toBeLessThanOrEqual(0.8)
    }
  }
})
