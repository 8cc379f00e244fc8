import type { Version } from '@cordillera/base'
import type { Descriptor, Mutation } from '@cordillera/ranges'
import { DEFERRED, type DecidedReply, type RangeReply, type RangeRequest } from '@cordillera/rpc'
import { describe, expect, it } from 'vitest'
import { keyIn, readOf, stepOf, type TestStore, TestStoreCluster, writeOf } from '../testing/test-store-cluster.js'

const transaction = { nodeId: 7, incarnation: 1, sequence: 9 }
const PRIMARY_KEY = 'primary'

function textsOf(reply: RangeReply | undefined): (string | undefined)[] {
  const text = (value: { readonly value: Uint8Array } | undefined) => value && new TextDecoder().decode(value.value)
  if (reply?.kind === 'scanned') return reply.entries.map((entry) => `${entry.key.slice(-1)}=${text(entry)}`)
  if (reply?.kind !== 'values') throw new Error(`a reply of kind ${reply?.kind}`)
  return reply.values.map(text)
}

function versionOf(reply: RangeReply | undefined): Version {
  if (reply?.kind !== 'written') throw new Error(`a reply of kind ${reply?.kind}`)
  return reply.outcomes[0]!
}

const put = (key: string, value: string): Mutation => ({ kind: 'put', key, value: new TextEncoder().encode(value) })

const lockStep = (mutations: Mutation[]) =>
  ({ step: 'lock', begunAfter: 0, transaction, primaryKey: PRIMARY_KEY, mutations, secondaryKeys: [] }) as const

class LockedReadFixture {
  asked = 0
  askedAt: Version = 0
  /** The reply to each lookup of the transaction's record. */
  answer: () => DecidedReply | Promise<DecidedReply> = () => ({ kind: 'decided', state: 'pending', version: 0 })

  private constructor(
    readonly stores: TestStoreCluster,
    readonly descriptor: Descriptor,
    readonly leader: TestStore,
  ) {
    stores.lookUpOutcome = async (_lock, at) => {
      this.asked++
      this.askedAt = at
      return this.answer()
    }
  }

  static async open(): Promise<LockedReadFixture> {
    const stores = await TestStoreCluster.open(3, 1)
    await stores.untilLed()
    await stores.pass(1_000)
    const descriptor = stores.descriptors[1]!
    return new LockedReadFixture(stores, descriptor, stores.leaderOf(descriptor.rangeId)!)
  }

  key(name: string): string {
    return keyIn(this.descriptor, name)
  }

  async write(name: string, value: string): Promise<Version> {
    return versionOf(await this.stores.execute(writeOf(this.descriptor, this.key(name), value)))
  }

  async lock(...mutations: Mutation[]): Promise<Version> {
    return versionOf(await this.stores.execute(stepOf(this.descriptor, mutations[0]!.key, lockStep(mutations))))
  }

  async resolve(version: Version, ...keys: string[]): Promise<void> {
    await this.stores.execute(stepOf(this.descriptor, keys[0]!, { step: 'resolve', transaction, version, keys }))
  }

  async read(name: string, at = 0): Promise<string | undefined> {
    return textsOf(await this.stores.execute(readOf(this.descriptor, this.key(name), at)))[0]
  }

  async scan(
    options: { at?: Version; limit?: number; reverse?: boolean } = {},
  ): Promise<[(string | undefined)[], boolean]> {
    const { rangeId, epoch } = this.descriptor
    const { at = 0, limit = 100, reverse = false } = options
    const span = { start: this.key(''), end: this.key('z'), reverse, limit, bytesMax: 1 << 20, values: true, at }
    const request: RangeRequest = { kind: 'scan', rangeId, epochVersion: epoch.version, byFollower: false, ...span }
    const reply = await this.stores.execute(request)
    if (reply.kind !== 'scanned') throw new Error(`a reply of kind ${reply.kind}`)
    return [textsOf(reply), reply.more]
  }

  committed(version: Version): void {
    this.answer = () => ({ kind: 'decided', state: 'committed', version })
  }
}

describe('scans that meet a large batch', () => {
  async function scanning() {
    const scene = await LockedReadFixture.open()
    const { stores, descriptor, leader } = scene
    await scene.lock(...Array.from({ length: 5_000 }, (_, i) => put(scene.key(`k${i}`), 'new')))
    scene.committed(stores.oracle.take())
    const range = { rangeId: descriptor.rangeId, epochVersion: descriptor.epoch.version, byFollower: false }
    const page = {
      end: scene.key('z'),
      reverse: false,
      limit: 1,
      bytesMax: 1_000,
      values: true,
      at: stores.oracle.take(),
    }
    const replies: RangeReply[] = []
    const scan = (start: string) =>
      leader.replicas.execute({ kind: 'scan', start: scene.key(start), ...range, ...page }, (one) => replies.push(one))
    for (const start of ['k1', 'k1', 'k1', 'k999']) scan(start)
    await stores.until(() => scene.asked > 0, 'the first scan')
    return { scene, replies, scan, untilAnswered: () => stores.until(() => replies.length === 4, 'all answers') }
  }

  it('take turns, and let a narrow scan pass', async () => {
    const { scene, replies, untilAnswered } = await scanning()
    expect(scene.asked).toBe(1)
    await untilAnswered()
    expect(replies.flatMap(textsOf)).toEqual(['9=new', '1=new', '1=new', '1=new'])
  })

  it('are refused while earlier ones have waited a second, and those still finish', async () => {
    const { scene, replies, scan, untilAnswered } = await scanning()
    const { stores, answer } = scene
    await untilAnswered()
    replies.length = 0
    scene.answer = () => {
      stores.clock.stall(100)
      return answer()
    }
    for (let i = 0; i < 10; i++) scan('k1')
    await stores.pass(1_200)
    scan('k1')
    await stores.until(() => replies.length === 11, 'all answers')
    expect(replies).toMatchObject([{ reason: 'overloaded' }, ...Array(10).fill({ kind: 'scanned' })])
  })

  it('are refused if the store closes while they wait', async () => {
    const { scene, replies, untilAnswered } = await scanning()
    scene.leader.replicas.close()
    await untilAnswered()
    expect(replies.filter((reply) => reply.kind === 'refused').length).toBeGreaterThanOrEqual(3)
  })
})

describe('a read that meets an intent', () => {
  it.each(['get', 'snapshot read'])('returns the other keys of a %s if the record is out of reach', async (kind) => {
    const scene = await LockedReadFixture.open()
    await scene.write('free', 'value')
    await scene.lock(put(scene.key('locked'), 'new'))
    scene.answer = () => Promise.reject(new Error('no majority'))
    const { rangeId, epoch } = scene.descriptor
    const at = kind === 'get' ? 0 : scene.stores.oracle.take()
    const keys = ['locked', 'free', 'locked', 'absent'].map((name) => scene.key(name))
    const request = { kind: 'read', rangeId, epochVersion: epoch.version, byFollower: false, at, keys } as const
    const reply = await scene.stores.execute(request)
    expect(reply).toEqual({ kind: 'values', values: [DEFERRED, expect.anything(), DEFERRED, undefined] })
    expect(textsOf(reply)[1]).toBe('value')
  })

  it('ignores a late duplicate from a transaction that has already committed', async () => {
    const scene = await LockedReadFixture.open()
    const committed = scene.stores.oracle.take()
    await scene.write('k', 'later')
    await scene.lock(put(scene.key('k'), 'of the transaction'))
    scene.committed(committed)
    expect(await scene.read('k')).toBe('later')
    expect(await scene.scan()).toEqual([['k=later'], false])
  })

  it('does not report an expiry that a write in flight prevents', async () => {
    const scene = await LockedReadFixture.open()
    const { stores, descriptor, leader } = scene
    const key = scene.key('k')
    // The commit and the two writes below take the timestamps before the expiry.
    await scene.lock({ ...put(key, 'expiring'), guard: { expiresAt: stores.oracle.next + 4 } })
    const version = stores.oracle.take()
    scene.committed(version)
    const replies: RangeReply[] = []
    const { core } = leader.replicas.replica(descriptor.rangeId)!
    const { lastIndex } = core
    stores.loses = (message) => message.kind === 'append-request' && message.entries.length > 0
    leader.replicas.execute(readOf(descriptor, key), (reply) => replies.push(reply))
    leader.replicas.execute(stepOf(descriptor, key, { step: 'resolve', transaction, version, keys: [key] }), () => {})
    leader.replicas.execute(writeOf(descriptor, key, 'replaced in time'), () => {})
    await stores.pass(50)
    expect(core.lastIndex).toBeGreaterThan(lastIndex)
    stores.loses = () => false
    await stores.until(() => replies.length > 0, 'an answer')
    expect(textsOf(replies[0])).toEqual(['replaced in time'])
  })

  it('returns the old value at once if the transaction is pending or aborted', async () => {
    const scene = await LockedReadFixture.open()
    await scene.write('k', 'old')
    await scene.lock(put(scene.key('k'), 'new'))
    for (const state of ['pending', 'aborted'] as const) {
      scene.answer = () => ({ kind: 'decided', state, version: 0 })
      expect([await scene.read('k'), await scene.read('k', scene.stores.oracle.take())]).toEqual(['old', 'old'])
    }
  })

  it('asks for the outcome at a timestamp above every acknowledged write', async () => {
    const scene = await LockedReadFixture.open()
    await scene.lock(put(scene.key('k'), 'new'))
    const acknowledged = await scene.write('m', 'of somebody else')
    expect(await scene.read('k')).toBeUndefined()
    expect(scene.askedAt).toBeGreaterThan(acknowledged)
  })

  it('sees a committed value only at or above its version', async () => {
    const scene = await LockedReadFixture.open()
    await scene.write('k', 'old')
    const before = scene.stores.oracle.take()
    await scene.lock(put(scene.key('k'), 'new'))
    const between = scene.stores.oracle.take()
    const version = scene.stores.oracle.take()
    scene.committed(version)
    expect(await scene.read('k', before)).toBe('old')
    expect(scene.asked).toBe(0)
    expect([await scene.read('k', between), await scene.read('k', version), await scene.read('k')]).toEqual([
      'old',
      'new',
      'new',
    ])
    await scene.resolve(version, scene.key('k'))
    expect([await scene.read('k', between), await scene.read('k', version), await scene.read('k')]).toEqual([
      'old',
      'new',
      'new',
    ])
  })

  it.each([1, 2])('sees the newest of several committed intents, if that is number %i', async (newest) => {
    const scene = await LockedReadFixture.open()
    const { stores, descriptor } = scene
    const key = scene.key('k')
    for (const sequence of [1, 2]) {
      const step = lockStep([put(key, `${sequence}`)])
      await stores.execute(stepOf(descriptor, key, { ...step, transaction: { ...transaction, sequence } }))
    }
    expect(scene.leader.replicas.replica(descriptor.rangeId)!.state.metadata.transactions.intentsOf(key)).toHaveLength(
      2,
    )
    const [older, newer] = [stores.oracle.take(), stores.oracle.take()]
    stores.lookUpOutcome = async (intent) => ({
      kind: 'decided',
      state: 'committed',
      version: intent.transaction.sequence === newest ? newer : older,
    })
    expect(await scene.read('k')).toBe(`${newest}`)
    expect(await scene.scan({ at: newer })).toEqual([[`k=${newest}`], false])
  })

  it('reads again if the record is absent, since the intent may have been resolved', async () => {
    const scene = await LockedReadFixture.open()
    await scene.write('k', 'old')
    await scene.lock(put(scene.key('k'), 'new'))
    const version = scene.stores.oracle.take()
    scene.answer = async () => {
      await new Promise<void>((resolve) => {
        const request = stepOf(scene.descriptor, scene.key('k'), {
          step: 'resolve',
          transaction,
          version,
          keys: [scene.key('k')],
        })
        scene.leader.replicas.execute(request, () => resolve())
      })
      return { kind: 'decided', state: 'absent', version: 0 }
    }
    expect([await scene.read('k', scene.stores.oracle.take()), scene.asked]).toEqual(['new', 1])
  })

  it('waits for a lagging follower to catch up if the record is absent', async () => {
    const scene = await LockedReadFixture.open()
    const { stores, descriptor, leader } = scene
    await scene.write('k', 'old')
    await scene.lock(put(scene.key('k'), 'new'))
    const follower = [...stores.stores.values()].find((store) => store !== leader)!
    const { state, replicaId } = follower.replicas.replica(descriptor.rangeId)!
    await stores.until(() => state.metadata.transactions.hasIntents, 'the follower has the lock')
    stores.loses = (message) => message.kind === 'append-request' && message.to === replicaId
    const step = { step: 'resolve', transaction, version: stores.oracle.take(), keys: [scene.key('k')] } as const
    scene.answer = async () => {
      await new Promise<void>((resolve) => {
        leader.replicas.execute(stepOf(descriptor, scene.key('k'), step), () => resolve())
      })
      return { kind: 'decided', state: 'absent', version: 0 }
    }
    const request = readOf(descriptor, scene.key('k')) as Extract<RangeRequest, { kind: 'read' }>
    const replies: RangeReply[] = []
    follower.replicas.execute({ ...request, byFollower: true }, (reply) => replies.push(reply))
    await stores.pass(2_000)
    expect([scene.asked, replies]).toEqual([1, []])
    stores.loses = () => false
    await stores.until(() => replies.length > 0, 'the read')
    expect([scene.asked, textsOf(replies[0])]).toEqual([1, ['new']])
  })

  it('ignores an intent that remains although its record is absent', async () => {
    const scene = await LockedReadFixture.open()
    await scene.write('k', 'old')
    await scene.lock(put(scene.key('k'), 'new'))
    scene.answer = () => ({ kind: 'decided', state: 'absent', version: 0 })
    expect([await scene.read('k'), await scene.read('k', scene.stores.oracle.take())]).toEqual(['old', 'old'])
    expect(scene.asked).toBe(2)
  })

  it('is refused if the record is unreachable', async () => {
    const scene = await LockedReadFixture.open()
    await scene.lock(put(scene.key('k'), 'new'))
    scene.answer = () => Promise.reject(new Error('out of reach'))
    expect(await scene.stores.execute(readOf(scene.descriptor, scene.key('k')))).toMatchObject({ kind: 'refused' })
    expect(await scene.read('other')).toBe(undefined)
  })

  it('merges committed puts and deletes into a scan, in order and within the limit', async () => {
    const scene = await LockedReadFixture.open()
    for (const name of ['b', 'd', 'f']) await scene.write(name, 'old')
    const changes = [put(scene.key('a'), 'new'), put(scene.key('d'), 'new'), put(scene.key('g'), 'new')]
    await scene.lock(...changes, { kind: 'delete', key: scene.key('b') }, { kind: 'delete', key: scene.key('f') })
    const at = scene.stores.oracle.take()
    expect(await scene.scan({ at })).toEqual([['b=old', 'd=old', 'f=old'], false])
    const version = scene.stores.oracle.take()
    scene.committed(version)
    const later = scene.stores.oracle.take()
    expect(await scene.scan({ at })).toEqual([['b=old', 'd=old', 'f=old'], false])
    expect(await scene.scan({ at: later })).toEqual([['a=new', 'd=new', 'g=new'], false])
    expect(await scene.scan({ at: later, reverse: true })).toEqual([['g=new', 'd=new', 'a=new'], false])
    for (let limit = 1; limit <= 3; limit++) {
      const [entries] = await scene.scan({ at: later, limit })
      expect(entries).toEqual(['a=new', 'd=new', 'g=new'].slice(0, limit))
    }
    expect(await scene.scan({ at: later, limit: 2 })).toEqual([['a=new', 'd=new'], true])
    await scene.resolve(version, ...['a', 'b', 'd', 'f', 'g'].map((name) => scene.key(name)))
    expect(await scene.scan({ at: later })).toEqual([['a=new', 'd=new', 'g=new'], false])
  })
})

describe('a transaction record', () => {
  it('commits above any read that saw it pending, even with an older timestamp in flight', async () => {
    const { stores, descriptor, leader, ...scene } = Object.assign(await LockedReadFixture.open(), {})
    const primaryKey = keyIn(descriptor, 'h')
    const lock = {
      step: 'lock',
      begunAfter: 0,
      transaction,
      primaryKey,
      mutations: [put(primaryKey, 'v')],
      secondaryKeys: [],
    } as const
    await stores.execute(stepOf(descriptor, primaryKey, lock))
    stores.oracle.isHolding = true
    const committed: RangeReply[] = []
    leader.replicas.execute(stepOf(descriptor, primaryKey, { step: 'commit', transaction }), (reply) =>
      committed.push(reply),
    )
    await stores.until(() => stores.oracle.inFlight === 1, 'the commit has its timestamp')
    const at = stores.oracle.take()
    const { rangeId, epoch } = descriptor
    const question: RangeRequest = {
      kind: 'outcome',
      rangeId,
      epochVersion: epoch.version,
      at,
      primaryKey,
      transaction,
    }
    expect(await stores.execute(question)).toEqual({ kind: 'decided', state: 'pending', version: 0 })
    stores.oracle.deliver()
    await stores.until(() => committed.length > 0, 'the commit')
    expect(versionOf(committed[0])).toBeGreaterThan(at)
    expect(await stores.execute({ ...question, at: 0 })).toMatchObject({
      state: 'committed',
      version: versionOf(committed[0]),
    })
    expect(scene.asked).toBe(0)
  })
})
