import type { Descriptor } from '@cordillera/ranges'
import { describe, expect, it } from 'vitest'
import { assessRecovery, type PolledReplica, type RecoveryPoll } from './recovery-assessment.js'

/** Three voters. By default, nodes 2 and 3 are lost. */
const members = [1, 2, 3].map((nodeId) => ({ replicaId: 10 + nodeId, nodeId, type: 'voter' as const }))
const range: Descriptor = { rangeId: 7, start: 'f', end: 'p', epoch: { version: 5, confVersion: 3 }, replicas: members }

function replicaOn(nodeId: number, some: Partial<PolledReplica> = {}): PolledReplica {
  const ends = { lastTerm: 4, lastIndex: 20, commitIndex: 18, appliedIndex: 18 }
  return {
    nodeId,
    replicaId: 10 + nodeId,
    descriptor: range,
    leads: false,
    isActive: true,
    isDamaged: false,
    isDiverged: false,
    isFailed: false,
    ...ends,
    ...some,
  }
}

function assess(replicas: readonly PolledReplica[], some: Partial<RecoveryPoll> = {}) {
  const answered = new Set([1, 4])
  const nodes = [1, 2, 3, 4]
  return assessRecovery(7, { replicas, answered, reachable: answered, nodes, others: [], ...some })
}

describe('a possible recovery', () => {
  it('uses the last replica and describes the loss', () => {
    const assessed = assess([replicaOn(1)])
    expect(assessed).toMatchObject({ kind: 'possible', survivor: { replicaId: 11 } })
    expect(assessed.detail).toBe(
      'range 7 would continue from replica 11 on node 1, whose log ends with entry 20 of term 4, without nodes 2, 3. ' +
        'Its last 2 entries may never have been acknowledged, but will take effect.',
    )
    expect(assessed).toMatchObject({
      warning: expect.stringMatching(/^Writes .* are lost.* Unreachable: nodes 2, 3\./),
    })
  })

  it('prefers a later term, then a longer log', () => {
    const wide = {
      ...range,
      replicas: [...members, ...[4, 5, 6].map((n) => ({ replicaId: 10 + n, nodeId: n, type: 'voter' as const }))],
    }
    const of = (nodeId: number, lastTerm: number, lastIndex: number) =>
      replicaOn(nodeId, { descriptor: wide, lastTerm, lastIndex })
    expect(assess([of(1, 4, 30), of(4, 5, 21)])).toMatchObject({ survivor: { nodeId: 4 } })
    expect(assess([of(1, 5, 22), of(4, 5, 21)])).toMatchObject({ survivor: { nodeId: 1 } })
  })

  it('prefers the longer log, even if a restart has made it forget what is committed', () => {
    const wide = {
      ...range,
      replicas: [...members, ...[4, 5].map((n) => ({ replicaId: 10 + n, nodeId: n, type: 'voter' as const }))],
    }
    const of = (nodeId: number, lastIndex: number, commitIndex: number) =>
      replicaOn(nodeId, { descriptor: wide, lastIndex, commitIndex, appliedIndex: commitIndex })
    // Node 1 learns the commit index from the votes of node 4. Until then, the recovery waits.
    expect(assess([of(1, 60, 2), of(4, 40, 40)])).toMatchObject({ kind: 'refused', code: 'UNAVAILABLE' })
    expect(assess([of(1, 60, 40), of(4, 40, 40)])).toMatchObject({ survivor: { nodeId: 1 } })
    expect(assess([of(1, 60, 2), of(4, 40, 2)])).toMatchObject({ survivor: { nodeId: 1 } })
  })

  it('warns of a merge that the lost nodes may have completed', () => {
    const merge = { kind: 'frozen', leftId: 7, attempt: 3 } as const
    const right = { ...range, rangeId: 8, start: 'p', end: 'z', epoch: { version: 9, confVersion: 3 }, merge }
    const assessed = assess([replicaOn(1)], { others: [right, right] })
    expect(assessed.kind).toBe('possible')
    expect(assessed.detail.match(/Range 8 is frozen by a merge with it/g)).toHaveLength(1)
  })

  it('prefers a replica that has not diverged', () => {
    const diverged = replicaOn(2, {
      isActive: false,
      isDamaged: true,
      isDiverged: true,
      lastIndex: 22,
      appliedIndex: 22,
    })
    expect(assess([diverged, replicaOn(1)], { answered: new Set([1, 2]) })).toMatchObject({ survivor: { nodeId: 1 } })
    expect(assess([diverged], { answered: new Set([2]), reachable: new Set([2]) }).detail).toContain(
      'differs from the others',
    )
  })

  it('counts only the applied entries of a damaged log, and prefers an intact log in a tie', () => {
    const damaged = (nodeId: number, index: number) => {
      return replicaOn(nodeId, {
        isActive: false,
        isDamaged: true,
        lastIndex: index,
        commitIndex: index,
        appliedIndex: index,
      })
    }
    const answered = new Set([1, 2, 3, 4])
    const some = { answered, reachable: answered }
    expect(assess([replicaOn(1), damaged(2, 19), damaged(3, 20)], some)).toMatchObject({ survivor: { nodeId: 1 } })
    expect(assess([damaged(1, 17), damaged(2, 19), damaged(3, 18)], some)).toMatchObject({ survivor: { nodeId: 2 } })
  })
})

describe('recovery is refused', () => {
  const refused = (detail: string) => ({ kind: 'refused', code: 'CONFLICT', detail: expect.stringContaining(detail) })
  const putOff = (detail: string) => ({ ...refused(detail), code: 'UNAVAILABLE' })

  it('for now, if a node that may have a replica did not reply', () => {
    expect(assess([], { reachable: new Set([1, 3, 4]) })).toEqual(putOff('may be on node 3'))
  })

  it('if no replica is left', () => expect(assess([])).toMatchObject({ code: 'NOT_FOUND' }))

  it('if only a removed replica is left', () => {
    expect(assess([replicaOn(4, { isActive: false })])).toMatchObject({ code: 'NOT_FOUND' })
  })

  it('if any replica claims to lead', () => {
    expect(assess([replicaOn(1, { leads: true })])).toEqual(refused('has a leader on node 1'))
  })

  it('if the newest configuration has a quorum', () => {
    expect(assess([replicaOn(1), replicaOn(2)])).toEqual(refused('most of its replicas'))
    const joint = [
      ...members.slice(0, 2),
      { ...members[2]!, type: 'outgoing' as const },
      { replicaId: 14, nodeId: 4, type: 'incoming' as const },
    ]
    const newer = { ...range, epoch: { version: 5, confVersion: 4 }, replicas: joint }
    expect(assess([replicaOn(1), replicaOn(4, { descriptor: newer })])).toMatchObject({ kind: 'possible' })
  })

  it('if a reachable voter did not reply', () => {
    expect(assess([replicaOn(1)], { reachable: new Set([1, 3, 4]) })).toEqual(putOff('node 3, which can be reached'))
  })

  it('during a merge, or if a newer range holds some of the keys', () => {
    const merging = { ...range, merge: { kind: 'frozen', leftId: 6, attempt: 1 } as const }
    expect(assess([replicaOn(1, { descriptor: merging })])).toEqual(refused('merge'))
    const other = { ...range, rangeId: 8, start: 'k', epoch: { version: 6, confVersion: 3 } }
    expect(assess([replicaOn(1)], { others: [other] })).toEqual(refused('belong to range 8'))
    // The range before its split, on a lagging store.
    const whole = { ...range, rangeId: 3, start: '', epoch: { version: 4, confVersion: 3 } }
    expect(assess([replicaOn(1)], { others: [whole] })).toMatchObject({ kind: 'possible' })
  })

  it('until the survivor has applied all committed entries', () => {
    expect(assess([replicaOn(1, { commitIndex: 19 })])).toEqual(putOff('has not applied'))
  })
})
