import { decodeWriteBlock } from '@cordillera/ranges'
import { expect, test } from 'vitest'
import { DedupSession } from './dedup-session.js'

test('a block inherits nothing from an unfinished block for another range', () => {
  const dedup = new DedupSession({ nodeId: 1, incarnation: 1 })
  dedup.builder(3, 0).transact(7, 'abandoned', { step: 'recall' })
  expect(decodeWriteBlock(dedup.builder(5, 0).delete(9, 'k').take())).toMatchObject({
    epochVersion: 5,
    commands: [{ kind: 'delete', sequence: 9, key: 'k' }],
  })
})
