import { CordilleraError, PROTOCOL_NEWEST, silentLogger } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { type Descriptor, encodeDescriptor, type RangeRecovery } from '@cordillera/ranges'
import { RpcEndpoint } from '@cordillera/rpc'
import { describe, expect, it } from 'vitest'
import { LossOfQuorumRecovery, type LossOfQuorumRecoveryDeps } from './loss-of-quorum-recovery.js'
import type { RecoveryDecisionApplier } from './recovery-decision-applier.js'

/** Five voters. Nodes 3 to 5 are lost, and node 1 has a longer log than node 2. */
const members = [1, 2, 3, 4, 5].map((nodeId) => ({ replicaId: 10 + nodeId, nodeId, type: 'voter' as const }))
const range: Descriptor = { rangeId: 7, start: 'f', end: 'p', epoch: { version: 5, confVersion: 3 }, replicas: members }

class RecoveryFixture {
  readonly clock = new ManualClock()
  readonly lost = new Set([3, 4, 5])
  record: { value: readonly RangeRecovery[]; version: number } | undefined
  onPut = (): void => {}
  #replicaId = 100

  /** A node's reply to a poll. Node 9 has no replica. */
  answer(nodeId: number): unknown {
    const ends = { lastTerm: 4, lastIndex: nodeId === 1 ? 21 : 20, commitIndex: 18, appliedIndex: 18 }
    const flags = { leads: false, isActive: true, isDamaged: false, isDiverged: false, isFailed: false }
    const replica = {
      nodeId,
      replicaId: 10 + nodeId,
      descriptor: encodeDescriptor(range, PROTOCOL_NEWEST),
      ...flags,
      ...ends,
    }
    return {
      replica: nodeId === 9 ? undefined : replica,
      nodeId,
      reachable: [1, 2, 9].filter((node) => !this.lost.has(node)),
      others: [],
    }
  }

  driver(): LossOfQuorumRecovery {
    const table = {
      get: async () => this.record && { key: '', ...this.record },
      put: async (_key: string, value: unknown, ifVersion: number) => {
        this.onPut()
        if (ifVersion !== (this.record?.version ?? 0)) throw new CordilleraError('VERSION_MISMATCH')
        this.record = { value: value as readonly RangeRecovery[], version: ifVersion + 1 }
        return ifVersion + 1
      },
    }
    const deps = {
      nodeId: 9,
      clock: this.clock,
      logger: silentLogger,
      table,
      replicas: { replica: () => undefined, registry: { quarantined: new Map() }, descriptors: () => [] },
      stateStore: { replicas: new Map() },
      rpc: new RpcEndpoint(9, {
        isUp: (node: number) => node !== 9 && !this.lost.has(node),
        callRpc: async (node: number) => this.answer(node),
      }),
      applier: { learn: () => {} } as unknown as RecoveryDecisionApplier,
      nodes: () => [1, 2, 3, 4, 5, 9],
      decommissioned: () => [],
      replicaIds: { allocate: async () => ++this.#replicaId },
    }
    return new LossOfQuorumRecovery(deps as unknown as LossOfQuorumRecoveryDeps)
  }

  /** Runs one attempt and returns its error code, or `done`. */
  async try(driver: LossOfQuorumRecovery, after = 0, fingerprint?: string): Promise<string> {
    let code: string | undefined
    driver.recover(7, after, fingerprint).then(
      () => {
        code = 'done'
      },
      (error: CordilleraError) => {
        code = error.code
      },
    )
    for (let i = 0; i < 100 && code === undefined; i++) {
      await new Promise((resolve) => setImmediate(resolve))
      await this.clock.next()
    }
    return code ?? 'nothing'
  }
}

describe('the decision to recover a range', () => {
  it('picks the longest log, and only one of two concurrent drivers records it', async () => {
    const world = new RecoveryFixture()
    const [first, second] = [world.driver(), world.driver()]
    const codes = await Promise.all([world.try(first), world.try(second)])
    expect(codes.sort()).toEqual(['UNAVAILABLE', 'UNAVAILABLE'])
    expect(world.record).toMatchObject({ version: 1, value: [{ survivor: 11, nodeId: 1, from: 5, version: 2 ** 20 }] })
    expect(await world.try(second)).toBe('UNAVAILABLE')
    expect(world.record!.version).toBe(1)
  })

  it('does not overwrite a row that another driver has just written', async () => {
    const world = new RecoveryFixture()
    world.onPut = () => {
      world.record = { value: [], version: 1 }
    }
    expect(await world.try(world.driver())).toBe('VERSION_MISMATCH')
  })

  it('is replaced only on a new request, even if the survivor is lost', async () => {
    const world = new RecoveryFixture()
    await world.try(world.driver())
    world.lost.add(1)
    expect(await world.try(world.driver())).toBe('UNAVAILABLE')
    expect(world.record!.version).toBe(1)
    expect(await world.try(world.driver(), 2 ** 20)).toBe('UNAVAILABLE')
    expect(world.record!.value).toMatchObject([{ survivor: 11 }, { survivor: 12, nodeId: 2, version: 2 ** 21 }])
  })

  it('stands while the survivor is reachable and unchanged', async () => {
    const world = new RecoveryFixture()
    await world.try(world.driver())
    expect(await world.try(world.driver(), 2 ** 20)).toBe('UNAVAILABLE')
    expect(world.record!.version).toBe(1)
  })

  it('is not recorded if a decision on the same keys was recorded between the polls', async () => {
    const world = new RecoveryFixture()
    const other = {
      rangeId: 8,
      start: 'k',
      end: 'p',
      from: 6,
      version: 2 ** 20,
      survivor: 22,
      nodeId: 2,
      successor: 99,
    }
    world.clock.after(1_000, () => {
      world.record = { value: [other], version: 1 }
    })
    expect(await world.try(world.driver())).toBe('UNAVAILABLE')
    expect(world.record!.value).toEqual([other])
  })

  it('follows a decision on other keys without starting over', async () => {
    const world = new RecoveryFixture()
    const other = {
      rangeId: 8,
      start: 'p',
      end: 'q',
      from: 6,
      version: 2 ** 20,
      survivor: 22,
      nodeId: 2,
      successor: 99,
    }
    world.clock.after(1_000, () => {
      world.record = { value: [other], version: 1 }
    })
    await world.try(world.driver())
    expect(world.record!.value).toMatchObject([other, { rangeId: 7, version: 2 ** 21 }])
  })

  it('is not recorded if the confirmed survivor is lost, and another one is left', async () => {
    const world = new RecoveryFixture()
    const { fingerprint } = await world.driver().survivorOf(7)
    world.lost.add(1)
    expect(await world.try(world.driver(), 0, fingerprint)).toBe('CONFLICT')
    expect(world.record).toBeUndefined()
  })

  it('is not recorded if the majority returns between the polls', async () => {
    const world = new RecoveryFixture()
    world.clock.after(1_000, () => world.lost.clear())
    expect(await world.try(world.driver())).toBe('CONFLICT')
    expect(world.record).toBeUndefined()
  })
})
