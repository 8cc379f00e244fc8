import { InvariantViolation, NO_BYTES } from '@cordillera/base'
import { type Descriptor, KEY_BYTES_MAX, keyspacePrefix, WriteBlockBuilder } from '@cordillera/ranges'
import { type RangeRequest, REFUSED_INTERNAL } from '@cordillera/rpc'
import { afterEach, beforeEach, expect, it } from 'vitest'
import type { Replica } from './replica.js'
import { stepOf, TestStoreCluster, writeOf } from './testing/test-store-cluster.js'

const KEY = `${keyspacePrefix('default')}k`
const LONG_KEY = KEY + 'k'.repeat(KEY_BYTES_MAX)

let stores: TestStoreCluster
let range: Descriptor
let leader: Replica
let lastIndex: number
beforeEach(async () => {
  stores = await TestStoreCluster.open(3, 1)
  await stores.untilLedBy(1)
  range = stores.descriptors[1]!
  leader = stores.stores.get(1)!.replicas.replica(range.rangeId)!
  lastIndex = leader.core.lastIndex
})

afterEach(async () => {
  expect(await stores.execute(writeOf(range, LONG_KEY.slice(0, -1), 'v'))).toMatchObject({ kind: 'written' })
  expect([leader.isClosed, leader.core.lastIndex]).toEqual([false, lastIndex + 1])
})

it.each<[string, () => RangeRequest]>([
  ['damaged bytes', () => ({ ...writeOf(range, KEY, ''), block: Uint8Array.of(1, 1, 9, 9) })],
  ['a wrong count', () => ({ ...writeOf(range, KEY, ''), count: 2 })],
  ['a put of a long key', () => writeOf(range, LONG_KEY, '')],
  ['an add to a long key', () => stepOf(range, LONG_KEY, { step: 'add', by: 1 })],
  [
    'a batch with a long key',
    () => stepOf(range, KEY, { step: 'group', mutations: [{ kind: 'put', key: LONG_KEY, value: NO_BYTES }] }),
  ],
  [
    'a span with a long bound',
    () => stepOf(range, KEY, { step: 'record', added: [{ start: KEY, end: LONG_KEY.repeat(2) }], dropped: [] }),
  ],
  [
    'commands that cannot be encoded without the release between them',
    () => {
      const builder = new WriteBlockBuilder(range.epoch.version).delete(1, KEY)
      builder.transact(2 ** 52, KEY, { step: 'release', ticket: 1 }).delete(Number.MAX_SAFE_INTEGER, KEY)
      return { kind: 'write', rangeId: range.rangeId, count: 3, block: builder.take() }
    },
  ],
])('a block with %s stays out of the log', async (_, request) => {
  expect(await stores.execute(request())).toEqual(REFUSED_INTERNAL)
})

it('an admin command that cannot be decoded stays out of the log', () => {
  expect(() => leader.proposeAdmin({ kind: 'abort', attempt: 0 }, () => {})).toThrow(InvariantViolation)
})

it('a change of members that cannot be decoded stays out of the log', () => {
  expect(() => leader.proposeChanges([{ kind: 'add-learner', replicaId: 99, nodeId: 0 }])).toThrow(InvariantViolation)
})
