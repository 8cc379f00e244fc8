import { PROTOCOL_NEWEST } from '@cordillera/base'
import { describe, expect, it } from 'vitest'
import { decodeReplicaChanges, encodeReplicaChanges, type ReplicaChange } from './replica-change.js'

const changes: ReplicaChange[] = [
  { kind: 'add-learner', replicaId: 2 ** 40, nodeId: 4 },
  { kind: 'promote', replicaId: 7, nodeId: 1 },
  { kind: 'remove', replicaId: 300, nodeId: 200 },
]

describe('replica changes', () => {
  it('round-trip after the space for a header', () => {
    expect(decodeReplicaChanges(encodeReplicaChanges(changes, 18, PROTOCOL_NEWEST).subarray(18))).toEqual(changes)
    expect(decodeReplicaChanges(encodeReplicaChanges([], 0, PROTOCOL_NEWEST))).toEqual([])
  })

  it('are rejected for a wrong length, format, kind or id', () => {
    const bytes = encodeReplicaChanges(changes, 0, PROTOCOL_NEWEST)
    const refused = expect.objectContaining({ code: 'CORRUPT' })
    for (let length = 0; length < bytes.length; length++) {
      expect(() => decodeReplicaChanges(bytes.subarray(0, length))).toThrow(refused)
    }
    expect(() => decodeReplicaChanges(Buffer.concat([bytes, Buffer.of(0)]))).toThrow(refused)
    expect(() => decodeReplicaChanges(Buffer.of(PROTOCOL_NEWEST + 1, 0))).toThrow(refused)
    expect(() => decodeReplicaChanges(Buffer.of(1, 1, 3, 1, 1))).toThrow(refused)
    expect(() => decodeReplicaChanges(Buffer.of(1, 1, 0, 0, 1))).toThrow(refused)
    expect(() => decodeReplicaChanges(Buffer.of(1, 0xff, 0xff, 0xff, 0x7f))).toThrow(refused)
  })
})
