import { decodeWriteBlock } from '@cordillera/ranges'
import { expect, test } from 'vitest'
import { Numbering } from './numbering.js'

test('a block inherits nothing from an unfinished block for another range', () => {
  const numbering = new Numbering({ nodeId: 1, incarnation: 1 })
  numbering.builder(3, 0).transact(7, 'abandoned', { step: 'recall' })
  expect(decodeWriteBlock(numbering.builder(5, 0).delete(9, 'k').take())).toMatchObject({
    epochVersion: 5,
    commands: [{ kind: 'delete', sequence: 9, key: 'k' }],
  })
})
