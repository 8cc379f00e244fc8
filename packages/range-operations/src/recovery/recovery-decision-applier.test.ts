import { silentLogger } from '@cordillera/base'
import { type Descriptor, type RangeRecovery, VERSIONS_PER_RECOVERY } from '@cordillera/ranges'
import { describe, expect, it } from 'vitest'
import type { OperationDeps } from '../range-leader-rpcs.js'
import { RecoveryDecisionApplier } from './recovery-decision-applier.js'

/** Range 7 was recovered. In some tests, its lost majority had already absorbed range 8. */
const members = [1, 2, 3].map((nodeId) => ({ replicaId: 10 + nodeId, nodeId, type: 'voter' as const }))
const range: Descriptor = { rangeId: 7, start: 'f', end: 'p', epoch: { version: 5, confVersion: 3 }, replicas: members }
const merged: Descriptor = { ...range, end: 'z', epoch: { version: 9, confVersion: 3 } }
const recovery: RangeRecovery = {
  rangeId: 7,
  start: 'f',
  end: 'p',
  from: 5,
  version: VERSIONS_PER_RECOVERY,
  survivor: 11,
  nodeId: 1,
  successor: 90,
}
const again: RangeRecovery = {
  ...recovery,
  from: recovery.version,
  version: 2 * recovery.version,
  survivor: 90,
  successor: 95,
}
const turn = (): Promise<void> => new Promise((resolve) => setImmediate(resolve))

/** Lists the actions taken on a local replica when other nodes report `holders`. */
async function fateOf(replicaId: number, descriptor: Descriptor, holders: Descriptor[], recoveries = [recovery]) {
  const fate: string[] = []
  const state = { replicaId, descriptor }
  const replicas = {
    registry: { quarantined: new Map() },
    replica: (id: number) => (id === descriptor.rangeId ? { state } : undefined),
    replicas: () => [{ state }],
    quarantine: { giveUp: () => fate.push('quarantined') },
    lifecycle: {
      destroy: async () => void fate.push('destroyed'),
      recover: async (_state: unknown, { successor }: RangeRecovery) => fate.push(`continues as ${successor}`),
    },
    onFatal: (error: unknown) => fate.push(String(error)),
  }
  const findHolder = async (key: string) =>
    holders.find(({ start, end }) => start <= key && (end === null || key < end))
  const deps = { replicas, rpc: { handle: () => {} }, finder: { findHolder }, logger: silentLogger, nodes: () => [] }
  const applier = new RecoveryDecisionApplier(deps as unknown as OperationDeps)
  applier.learn(recoveries)
  for (let i = 0; i < 20; i++) await turn()
  return fate
}

describe('an abandoned replica', () => {
  const continued = { ...range, epoch: { version: recovery.version, confVersion: 9 } }
  const right: Descriptor = { ...range, rangeId: 8, start: 'p', end: 'z', epoch: { version: 8, confVersion: 3 } }

  it('is destroyed once newer ranges hold all of its keys', async () => {
    expect(await fateOf(12, range, [continued])).toEqual(['quarantined', 'destroyed'])
    expect(await fateOf(12, range, [])).toEqual(['quarantined'])
    expect(await fateOf(12, range, [range])).toEqual(['quarantined'])
  })

  it('stays in quarantine until the range that it absorbed is recovered too', async () => {
    expect(await fateOf(12, merged, [continued])).toEqual(['quarantined'])
    expect(await fateOf(12, merged, [continued, right])).toEqual(['quarantined'])
    // This neighbour has thawed and split, but lacks the writes made after the merge.
    const thawed = { ...right, epoch: { version: 12, confVersion: 3 } }
    expect(await fateOf(12, merged, [continued, thawed])).toEqual(['quarantined'])
    const recovered = { ...right, epoch: { version: again.version, confVersion: 9 } }
    expect(await fateOf(12, merged, [continued, recovered])).toEqual(['quarantined', 'destroyed'])
  })

  it('is destroyed if it missed a split and both halves exist', async () => {
    const wide = { ...range, end: 'z', epoch: { version: 4, confVersion: 3 } }
    expect(await fateOf(12, wide, [continued, { ...right, epoch: { version: 5, confVersion: 3 } }])).toEqual([
      'quarantined',
      'destroyed',
    ])
  })

  it('stays abandoned after a second recovery', async () => {
    const twice = { ...continued, epoch: { version: again.version, confVersion: 9 } }
    const child = { ...range, rangeId: 9, start: 'k', epoch: { version: 6, confVersion: 3 } }
    expect(await fateOf(22, child, [twice], [recovery, again])).toEqual(['quarantined', 'destroyed'])
  })
})

describe('a survivor', () => {
  it('follows the latest recovery that matches it', async () => {
    expect(await fateOf(11, range, [])).toEqual(['continues as 90'])
    const succeeded = { ...range, epoch: { version: recovery.version, confVersion: 9 } }
    expect(await fateOf(90, succeeded, [], [recovery, again])).toEqual(['continues as 95'])
    const anew = { ...recovery, version: again.version, successor: 96 }
    expect(await fateOf(11, range, [], [recovery, anew])).toEqual(['continues as 96'])
  })
})
