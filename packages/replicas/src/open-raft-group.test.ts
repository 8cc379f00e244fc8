import { FIRST_PROTOCOL, SeededRandom } from '@cordillera/base'
import { RangeMetadata } from '@cordillera/ranges'
import type { GroupLog, ReplicaState } from '@cordillera/storage'
import { describe, expect, it } from 'vitest'
import { defaultMultiRaftLimits } from './multi-raft-options.js'
import { isOutdated, openRaftGroup } from './open-raft-group.js'

/** A log that ends at `end`. */
function logWith(end: readonly [index: number, term: number]): GroupLog {
  let [index, term] = end
  const log = {
    damaged: false,
    hardState: { term, vote: 0, commitIndex: 0 },
    compactedIndex: 0,
    get lastIndex() {
      return index
    },
    termAt: (at: number) => (at === index ? term : 0),
    reset: (toIndex: number, toTerm: number) => {
      index = toIndex
      term = toTerm
    },
  }
  return log as unknown as GroupLog
}

function stateAt(appliedIndex: number, appliedTerm: number): ReplicaState {
  const descriptor = {
    rangeId: 7,
    start: 'a',
    end: 'b',
    epoch: { version: 1, confVersion: 1 },
    replicas: [{ replicaId: 1, nodeId: 1 }],
  }
  const state = { replicaId: 1, descriptor, appliedIndex, appliedTerm, flushedIndex: appliedIndex }
  return { ...state, metadata: new RangeMetadata() } as unknown as ReplicaState
}

function open(state: ReplicaState, log: GroupLog) {
  return openRaftGroup(state, log, {
    protocol: FIRST_PROTOCOL,
    random: new SeededRandom(1),
    limits: defaultMultiRaftLimits,
  })
}

describe('opening a group', () => {
  it('resets the log if the state is ahead of it', () => {
    const log = logWith([5, 2])
    expect(open(stateAt(9, 2), log)).toMatchObject({ term: 2, appliedIndex: 9, lastIndex: 9 })
  })

  it('resets the log if the state is a snapshot that conflicts with it', () => {
    const log = logWith([9, 2])
    expect(open(stateAt(9, 1), log)).toMatchObject({ term: 2, appliedIndex: 9, lastIndex: 9 })
    expect(log.termAt(9)).toBe(1)
  })

  it('treats a state as outdated only if the log cannot replay its lost flushes', () => {
    const log = { ...logWith([9, 2]), compactedIndex: 5 } as GroupLog
    expect(isOutdated(stateAt(5, 2), log)).toBe(false)
    expect(isOutdated(stateAt(4, 2), log)).toBe(true)
  })

  it('rejects a log whose term is older than the applied term', () => {
    const refused = expect.objectContaining({
      code: 'DIRECTORY_INVALID',
      message: expect.stringContaining('lost its end'),
    })
    expect(() => open(stateAt(9, 3), logWith([5, 2]))).toThrow(refused)
    expect(() => open(stateAt(4, 3), logWith([5, 2]))).toThrow(refused)
  })
})
