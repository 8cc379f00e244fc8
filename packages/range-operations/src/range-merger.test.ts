import { silentLogger } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import type { AdminCommand, Descriptor } from '@cordillera/ranges'
import { RpcEndpoint } from '@cordillera/rpc'
import { describe, expect, it } from 'vitest'
import { type OperationDeps, RangeLeaderRpcs } from './range-leader-rpcs.js'
import { RangeMerger } from './range-merger.js'
import { ReplicaGcAndRepair, type ReplicaGcAndRepairDeps } from './replica-gc-and-repair.js'

/** These tests use fakes for states that are hard to reach in a cluster. */
const members = [1, 2, 3].map((nodeId) => ({ replicaId: 100 + nodeId, nodeId, type: 'voter' as const }))
const frozen: Descriptor = {
  rangeId: 50,
  start: 'm',
  end: null,
  epoch: { version: 3, confVersion: 1 },
  replicas: members,
  merge: { kind: 'frozen', leftId: 60, attempt: 1 },
}
const turn = (): Promise<void> => new Promise((resolve) => setImmediate(resolve))

const ATTEMPT = { leftId: 60, rightId: 50, attempt: 1 }

/** Calls to the leaders of other ranges go to node 2. */
function mergingOf(fakes: object): RangeMerger {
  const deps = fakes as OperationDeps
  const finder = { nodesOf: () => [2], onLost: () => {} }
  return new RangeMerger({ ...deps, leaders: new RangeLeaderRpcs({ ...deps, finder, clock: new ManualClock() }) })
}

/** Runs replica GC on frozen replica 103, the last of its range. `holder` now has its first key. */
async function destroyed(
  left: Partial<Descriptor> | undefined,
  holder: Partial<Descriptor>,
): Promise<readonly number[]> {
  const gone: number[] = []
  const state = { replicaId: 103, descriptor: frozen }
  const replica = { descriptor: frozen, state, core: { leader: 0 }, replicaId: 103, isRestoring: false }
  const deps = {
    nodeId: 3,
    replicas: {
      size: 1,
      registry: { quarantined: new Map() },
      quarantine: { damaged: new Set() },
      replicas: () => [replica],
      awake: () => [replica],
      replica: (id: number) => (id === 60 && left !== undefined ? { isMember: true, descriptor: left } : undefined),
      lifecycle: { destroy: async ({ replicaId }: { replicaId: number }) => void gone.push(replicaId) },
    },
    stateStore: { replicas: new Map([[103, state]]), replicaRecords: { mayCreate: (id: number) => id !== 103 } },
    finder: {
      fetchDurable: async () => [],
      findHolder: async () => holder,
      newestOrAbsent: async (id: number) => (id === holder.rangeId ? holder : undefined),
      refresh: async () => {},
    },
    router: { descriptorOf: () => undefined },
    logger: silentLogger,
    replicaChanger: { replace: async () => {} },
  }
  const gc = new ReplicaGcAndRepair(deps as unknown as ReplicaGcAndRepairDeps)
  for (let round = 0; round < 10; round++) {
    gc.onRound()
    for (let i = 0; i < 5; i++) await turn()
  }
  return [...new Set(gone)]
}

describe('a frozen replica whose store missed the merge', () => {
  const holder = { rangeId: 60, start: 'a', end: null, epoch: { version: 5, confVersion: 1 }, replicas: [] }

  it('is kept until the local left replica exists and has applied the merge', async () => {
    const left = { rangeId: 60, lastMerge: 1, merge: { kind: 'absorbing', rightId: 50, attempt: 1 } } as const
    expect(await destroyed(left, holder)).toEqual([])
    expect(await destroyed({ rangeId: 60 }, holder)).toEqual([])
    const comes = { ...holder, replicas: [{ replicaId: 203, nodeId: 3, type: 'voter' as const }] }
    expect(await destroyed(undefined, comes)).toEqual([])
  })

  it('is destroyed if the local left replica is past the merge or will never exist', async () => {
    expect(await destroyed({ rangeId: 60, lastMerge: 1 }, { ...holder, rangeId: 70, start: 'm' })).toEqual([103])
    expect(await destroyed(undefined, holder)).toEqual([103])
  })

  it('is kept until a newer range holds its first key', async () => {
    expect(await destroyed(undefined, { ...holder, epoch: { version: 3, confVersion: 9 } })).toEqual([])
  })
})

describe('a right range that runs its own merge', () => {
  it('reports a thaw only after the thaw has raised its version', async () => {
    const proposed: AdminCommand[] = []
    const replica = {
      descriptor: {
        rangeId: 8,
        start: 'm',
        end: 'z',
        epoch: { version: 4, confVersion: 2 },
        replicas: members,
        merge: { kind: 'absorbing', rightId: 9, attempt: 2 },
        lastMerge: 2,
      },
      core: { role: 'leader' },
      isReadyLeader: true,
      proposeAdmin: (command: AdminCommand, reply: (reply: object) => void) => {
        proposed.push(command)
        reply({ kind: 'written' })
      },
    }
    const links = { isUp: () => true, callRpc: async () => 'aborted' }
    const rpc = new RpcEndpoint(1, links)
    const replicas = { replica: () => replica, confirm: async () => true }
    const deps = { nodeId: 1, replicas, state: {}, rpc, finder: {}, logger: silentLogger }
    mergingOf(deps)
    expect(await rpc.onRpc(2, 'thaw', { leftId: 7, rightId: 8, attempt: 1 })).toBe('running')
    expect(proposed).toEqual([])
    const { merge: _, ...idle } = replica.descriptor
    Object.assign(replica, { descriptor: idle })
    expect(await rpc.onRpc(2, 'thaw', { leftId: 7, rightId: 8, attempt: 1 })).toBe('thawed')
    expect(proposed).toEqual([{ kind: 'thaw', version: 4, leftId: 7, attempt: 1 }])
  })
})

describe('a merge whose right range looks misaligned to the left leader', () => {
  const { merge: _, ...aligned } = frozen
  const misaligned = { ...aligned, replicas: [...members, { replicaId: 104, nodeId: 4, type: 'learner' }] }

  it.each([
    ['waits if only the local replica lags', aligned, 'running'],
    ['is impossible if the other nodes agree', misaligned, 'impossible'],
  ])('%s', async (_name, newest, outcome) => {
    const descriptor = { ...aligned, rangeId: 60, start: 'a', end: 'm' }
    const replicas = { replica: () => ({ descriptor, core: { role: 'leader' }, isReadyLeader: true }) }
    const rpc = new RpcEndpoint(1, { isUp: () => true, callRpc: () => expect.unreachable() })
    mergingOf({ replicas, rpc, finder: { find: async () => misaligned, newest: async () => newest } })
    expect(await rpc.onRpc(2, 'merge', { ...ATTEMPT, key: 'm' })).toBe(outcome)
  })
})

describe('a merge attempt that the left range lost in a recovery', () => {
  const left: Descriptor = { ...frozen, rangeId: 60, start: 'a', end: 'm', epoch: { version: 7, confVersion: 1 } }

  function at(descriptor: Descriptor, others: Partial<OperationDeps> = {}) {
    const proposed: AdminCommand[] = []
    const { merge: _, ...idle } = descriptor
    const replica = {
      descriptor: descriptor.rangeId === 60 ? idle : descriptor,
      core: { role: 'leader' },
      isReadyLeader: true,
      proposeAdmin: (command: AdminCommand, reply: (reply: object) => void) => {
        proposed.push(command)
        reply({ kind: 'written' })
      },
    }
    const asked: unknown[] = []
    const links = {
      isUp: () => true,
      callRpc: async (_node: number, method: string, body: unknown) => {
        asked.push([method, body])
        return 'aborted'
      },
    }
    const rpc = new RpcEndpoint(1, links)
    const replicas = {
      replica: (id: number) => (id === descriptor.rangeId ? replica : undefined),
      replicas: () => [replica],
      awake: () => [replica],
      size: 1,
      registry: { quarantined: new Map() },
      quarantine: { damaged: new Set() },
      confirm: async () => true,
    }
    const deps = { nodeId: 1, replicas, state: {}, rpc, finder: {}, logger: silentLogger, ...others }
    return { rpc, merger: mergingOf(deps), replica, proposed, asked }
  }

  it('is refused once in the log of the left range', async () => {
    const { rpc, replica, proposed } = at(left)
    expect(await rpc.onRpc(2, 'refuse-merge', ATTEMPT)).toBe('running')
    expect(proposed).toEqual([{ kind: 'refuse', rightId: 50, attempt: 1 }])
    const merge = { kind: 'aborted' as const, rightId: 50, attempt: 1 }
    Object.assign(replica, { descriptor: { ...left, merge, lastMerge: 1 } })
    expect(await rpc.onRpc(2, 'refuse-merge', ATTEMPT)).toBe('aborted')
    Object.assign(replica, { descriptor: { ...left, merge: undefined, lastMerge: 1 } })
    expect(await rpc.onRpc(2, 'refuse-merge', ATTEMPT)).toBe('ended')
    expect(proposed.length).toBe(1)
  })

  it('is reported by the right range after eight frozen rounds', async () => {
    const { merger, asked } = at(frozen)
    for (let round = 0; round < 8; round++) merger.onRound()
    await turn()
    expect(asked).toEqual([])
    merger.onRound()
    await turn()
    expect(asked).toEqual([['refuse-merge', ATTEMPT]])
  })

  it('does not count a quarantined replica as frozen', async () => {
    const quarantined = new Map([
      [50, { reason: 'diverged', state: { descriptor: frozen, appliedIndex: 9, flushedIndex: 9 } }],
    ])
    const replicas = { replica: () => undefined, registry: { quarantined } }
    const { rpc } = at(frozen, { replicas } as unknown as Partial<OperationDeps>)
    expect(await rpc.onRpc(2, 'frozen', ATTEMPT)).toBe(null)
    const whole = {
      replica: () => ({ state: { descriptor: frozen, appliedIndex: 9, flushedIndex: 9 } }),
      size: 1,
      registry: { quarantined: new Map() },
      quarantine: { damaged: new Set() },
    }
    const sound = at(frozen, { replicas: whole } as unknown as Partial<OperationDeps>)
    expect(await sound.rpc.onRpc(2, 'frozen', ATTEMPT)).toBeInstanceOf(Uint8Array)
  })
})
