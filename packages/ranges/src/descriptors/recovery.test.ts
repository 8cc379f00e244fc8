import { PROTOCOL_NEWEST } from '@cordillera/base'
import { describe, expect, it } from 'vitest'
import { decodeAdminCommand, encodeAdminCommand } from './admin-command.js'
import type { Descriptor } from './descriptor.js'
import {
  abandonedBy,
  isAbandoned,
  isSurvivor,
  type RangeRecovery,
  raiseVersion,
  recoveredVersion,
  succeededDescriptor,
  VERSIONS_PER_RECOVERY,
} from './recovery.js'
import { splitDescriptor } from './split.js'

const members = [1, 2, 3].map((nodeId) => ({ replicaId: 10 + nodeId, nodeId, type: 'voter' as const }))
const range: Descriptor = { rangeId: 7, start: 'f', end: 'p', epoch: { version: 5, confVersion: 3 }, replicas: members }
const recovery: RangeRecovery = {
  ...{ rangeId: 7, start: 'f', end: 'p', from: 5, version: VERSIONS_PER_RECOVERY },
  ...{ survivor: 11, nodeId: 1, successor: 90 },
}

function versioned(descriptor: Descriptor, version: number, some: Partial<Descriptor> = {}): Descriptor {
  return { ...descriptor, epoch: { ...descriptor.epoch, version }, ...some }
}

describe('a recovered range', () => {
  it('abandons its old replicas, at any version', () => {
    for (const version of [3, 5, 9]) expect(isAbandoned(12, versioned(range, version), recovery)).toBe(true)
    // A store that missed an earlier split.
    expect(isAbandoned(12, versioned(range, 4, { end: 'z' }), recovery)).toBe(true)
  })

  it('abandons ranges that the lost replicas created', () => {
    const command = { kind: 'split', epoch: range.epoch, key: 'k', rangeId: 8, replicaIds: [21, 22, 23] } as const
    const halves = splitDescriptor(range, command)
    if (typeof halves === 'string') throw new Error(halves)
    expect(isAbandoned(22, halves.right, recovery)).toBe(true)
    expect(isAbandoned(32, versioned(range, 6, { rangeId: 4, start: 'a' }), recovery)).toBe(true)
  })

  it('keeps the survivor, its successor and their descendants', () => {
    expect(isAbandoned(11, range, recovery)).toBe(false)
    const succeeded = succeededDescriptor(range, recovery)
    expect(isAbandoned(90, succeeded, recovery)).toBe(false)
    const raised = raiseVersion(succeeded, recovery.version)!
    expect(isAbandoned(91, raised, recovery)).toBe(false)
    const command = { kind: 'split', epoch: raised.epoch, key: 'k', rangeId: 9, replicaIds: [99] } as const
    const halves = splitDescriptor(raised, command)
    if (typeof halves === 'string') throw new Error(halves)
    for (const half of [halves.left, halves.right]) expect(isAbandoned(99, half, recovery)).toBe(false)
  })

  it('does not affect its neighbours or ancestors', () => {
    expect(isAbandoned(40, versioned(range, 6, { rangeId: 8, start: 'p', end: null }), recovery)).toBe(false)
    expect(isAbandoned(41, versioned(range, 4, { rangeId: 4, start: '', end: 'z' }), recovery)).toBe(false)
  })
})

describe('repeated recoveries', () => {
  const [first, second] = [VERSIONS_PER_RECOVERY, 2 * VERSIONS_PER_RECOVERY]
  const again: RangeRecovery = {
    ...{ rangeId: 7, start: 'f', end: 'p', from: first, version: second },
    ...{ survivor: 90, nodeId: 1, successor: 95 },
  }

  it('each abandon the replicas that were lost before them', () => {
    const child = versioned(range, 6, { rangeId: 8, start: 'k' })
    expect(abandonedBy(22, child, [recovery, again])).toBe(recovery)
    expect(abandonedBy(12, range, [recovery, again])).toBe(recovery)
    expect(abandonedBy(91, versioned(range, first), [recovery, again])).toBe(again)
    expect(abandonedBy(96, versioned(range, second), [recovery, again])).toBeUndefined()
  })

  it('never abandon their own survivor or that of a later recovery', () => {
    expect(abandonedBy(90, versioned(range, first), [recovery, again])).toBeUndefined()
    expect(abandonedBy(95, versioned(range, first), [recovery, again])).toBeUndefined()
    // The first survivor was lost before it took over, so another one was chosen.
    const instead = { ...again, from: 5, survivor: 12 }
    expect(abandonedBy(12, range, [recovery, instead])).toBeUndefined()
    expect(abandonedBy(95, range, [recovery, instead])).toBeUndefined()
    expect(abandonedBy(11, range, [recovery, instead])).toBe(instead)
    expect(abandonedBy(90, versioned(range, first), [recovery, instead])).toBe(instead)
  })
})

describe('a recovery', () => {
  it('raises the version once, above all earlier recoveries', () => {
    expect(recoveredVersion(5, [])).toBe(VERSIONS_PER_RECOVERY)
    expect(recoveredVersion(5, [recovery])).toBe(2 * VERSIONS_PER_RECOVERY)
    expect(recoveredVersion(2 * VERSIONS_PER_RECOVERY + 1, [recovery])).toBe(3 * VERSIONS_PER_RECOVERY)
    expect(raiseVersion(range, 5)).toBeUndefined()
  })

  it('requires that the survivor is unchanged', () => {
    expect(isSurvivor(11, range, recovery)).toBe(true)
    expect(isSurvivor(12, range, recovery)).toBe(false)
    expect(isSurvivor(11, versioned(range, 6), recovery)).toBe(false)
    expect(isSurvivor(11, { ...range, merge: { kind: 'absorbing', rightId: 8, attempt: 1 } }, recovery)).toBe(false)
  })

  it('has a command that round-trips', () => {
    const command = { kind: 'recover', version: 3 * VERSIONS_PER_RECOVERY } as const
    expect(decodeAdminCommand(encodeAdminCommand(command, 0, PROTOCOL_NEWEST))).toEqual(command)
  })
})
