import { Buffer } from 'node:buffer'
import { CordilleraError, PROTOCOL_NEWEST } from '@cordillera/base'
import { SafePoint } from '@cordillera/ranges'
import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import {
  decodeReplicaRecord,
  decodeStoreRecord,
  encodeReplicaRecord,
  encodeStoreRecord,
  type ReplicaRecord,
} from './records.js'

const id = fc.integer({ min: 1, max: Number.MAX_SAFE_INTEGER })
const state = {
  replicaId: id,
  appliedIndex: fc.nat(),
  appliedTerm: fc.nat(),
  metadataChecksum: fc.nat(2 ** 32 - 1),
  descriptor: fc.record({
    rangeId: id,
    start: fc.constant('a'),
    end: fc.constantFrom(null, 'b'),
    epoch: fc.record({ version: fc.nat(), confVersion: fc.nat() }),
    replicas: fc.constant([{ replicaId: 1, nodeId: 1, type: 'voter' as const }]),
  }),
}
const clears = fc.record({ start: fc.constant('a'), end: fc.constantFrom(null, 'c') })
const record: fc.Arbitrary<ReplicaRecord> = fc.oneof(
  fc.record({ kind: fc.constant('removed' as const), replicaId: id }),
  fc.record({ kind: fc.constant('live' as const), ...state }),
  fc.record({ kind: fc.constant('installing' as const), ...state, clears }),
)
const storeRecord = fc.record({
  count: fc.nat(),
  digest: fc.nat(),
  safePoint: fc.maxSafeNat().map((version) => SafePoint.of(version).holding(1, [{ start: 'a', end: 'b' }])),
  historyEnd: fc.maxSafeNat(),
})
const damage = fc.record({ at: fc.nat(), flip: fc.integer({ min: 1, max: 255 }) })

describe('records', () => {
  it('round-trip', async () => {
    await fc.assert(
      fc.property(record, storeRecord, (replica, store) => {
        expect(decodeReplicaRecord(encodeReplicaRecord(replica, PROTOCOL_NEWEST))).toEqual(replica)
        expect(decodeStoreRecord(encodeStoreRecord(store, PROTOCOL_NEWEST))).toEqual(store)
      }),
    )
  })

  it('are rejected if altered or truncated', async () => {
    await fc.assert(
      fc.property(record, storeRecord, damage, (replica, store, { at, flip }) => {
        for (const [bytes, decode] of [
          [encodeReplicaRecord(replica, PROTOCOL_NEWEST), decodeReplicaRecord],
          [encodeStoreRecord(store, PROTOCOL_NEWEST), decodeStoreRecord],
        ] as const) {
          const altered = Buffer.from(bytes)
          altered[at % altered.length]! ^= flip
          for (const damaged of [altered, bytes.subarray(0, at % bytes.length)]) {
            expect(() => decode(damaged)).toThrow(expect.objectContaining({ code: 'CORRUPT' }))
          }
        }
      }),
    )
  })

  it('throw only CORRUPT for random bytes', async () => {
    await fc.assert(
      fc.property(fc.uint8Array({ maxLength: 60 }), (bytes) => {
        for (const decode of [decodeReplicaRecord, decodeStoreRecord]) {
          try {
            decode(bytes)
          } catch (error) {
            if (!(error instanceof CordilleraError) || error.code !== 'CORRUPT') throw error
          }
        }
      }),
      { numRuns: 1000 },
    )
  })
})
