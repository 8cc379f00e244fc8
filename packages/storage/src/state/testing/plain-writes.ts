import { assert, type Version } from '@cordillera/base'
import {
  applyEntry,
  joinBlocks,
  type Mutation,
  PlainWrites,
  RangeMetadata,
  WriteBlockBuilder,
} from '@cordillera/ranges'

/** The writes of an entry with one plain batch, in a range that has all keys. */
export function plainWritesOf(version: Version, mutations: readonly Mutation[]): PlainWrites {
  const unread = (): never => {
    throw new Error('a plain batch reads no state')
  }
  const descriptor = { rangeId: 2, start: '', end: null, epoch: { version: 1, confVersion: 1 }, replicas: [] }
  const reads = { versionOf: unread, endOf: unread, modifiedOf: unread, valueHeaderOf: unread }
  const view = { descriptor, metadata: new RangeMetadata(), idempotencyRecordOf: unread, ...reads }
  const block = new WriteBlockBuilder(1).transact(1, '', { step: 'group', mutations }).take()
  const { writes } = applyEntry(view, joinBlocks(0, version, [block]))
  assert(writes instanceof PlainWrites, 'the batch is plain')
  return writes
}
