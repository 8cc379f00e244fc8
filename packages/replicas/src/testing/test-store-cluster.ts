import { FIRST_PROTOCOL, type NodeId, type RangeId, SeededRandom, silentLogger, type Version } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import type { Message } from '@cordillera/raft-core'
import {
  type Descriptor,
  type Intent,
  initialSpans,
  SYSTEM_RANGE_ID,
  SYSTEM_SPAN,
  type TransactionStep,
  WriteBlockBuilder,
} from '@cordillera/ranges'
import type { DecidedReply, RangeReply, RangeRequest, SnapshotMessage, WriteRequest } from '@cordillera/rpc'
import { MemoryDisk, MemoryEngine, MultiRaftLog, StateStore } from '@cordillera/storage'
import { MultiRaftHost } from '../multi-raft-host.js'
import { defaultMultiRaftLimits, type MultiRaftLimits } from '../multi-raft-options.js'
import { FakeTimestampIssuer, ManualOracle } from './manual-oracle.js'

export interface TestStore {
  readonly nodeId: NodeId
  readonly disk: MemoryDisk
  readonly engine: MemoryEngine
  readonly log: MultiRaftLog
  readonly stateStore: StateStore
  readonly replicas: MultiRaftHost
  readonly fatal: unknown[]
  readonly issuer: FakeTimestampIssuer
}

type Durable = Pick<TestStore, 'disk' | 'engine'>

export class TestStoreCluster {
  readonly clock = new ManualClock()
  readonly oracle = new ManualOracle(this.clock)
  loses: (message: Message) => boolean = () => false
  readonly stores = new Map<NodeId, TestStore>()
  readonly descriptors: readonly Descriptor[]
  /** Nodes whose messages are dropped without notice. */
  readonly cutOff = new Set<NodeId>()
  messages = 0
  readonly termsAsked: { readonly to: NodeId; readonly rangeIds: readonly RangeId[] }[] = []
  /** Delays the replies to the calls that a node serves. */
  readonly replyDelaysMs = new Map<NodeId, number>()
  /** The links report this, but are no slower for it. */
  roundTripMs = 0
  lookUpOutcome: (intent: Intent, at: Version) => Promise<DecidedReply> = () =>
    Promise.reject(new Error('the test has not set lookUpOutcome'))
  readonly snapshotMessages: SnapshotMessage[] = []
  /** These simulate a full link. */
  refusesRaft: (message: Message) => boolean = () => false
  refusesSnapshot: (message: SnapshotMessage) => boolean = () => false

  /** `spares` is the number of additional nodes without replicas. */
  static async open(
    nodes: number,
    ranges: number,
    limits: Partial<MultiRaftLimits> = {},
    spares = 0,
  ): Promise<TestStoreCluster> {
    const stores = new TestStoreCluster(nodes, ranges)
    for (let nodeId = 1; nodeId <= nodes + spares; nodeId++) await stores.#open(nodeId, limits)
    return stores
  }

  private constructor(nodes: number, ranges: number) {
    let replicaId = 0
    this.descriptors = [SYSTEM_SPAN, ...initialSpans(ranges)].map((span, i) => ({
      ...span,
      rangeId: SYSTEM_RANGE_ID + i,
      epoch: { version: 1, confVersion: 1 },
      replicas: Array.from({ length: nodes }, (_, n) => ({
        replicaId: ++replicaId,
        nodeId: n + 1,
        type: 'voter' as const,
      })),
    }))
  }

  /** Fails if the condition does not hold within a virtual minute. */
  async until(condition: () => boolean, what: string): Promise<void> {
    const deadline = this.clock.now() + 60_000
    while (!condition()) {
      if (this.clock.now() > deadline) throw new Error(`timed out waiting for: ${what}`)
      if (!(await this.clock.next()) && !condition()) throw new Error(`ran out of events while waiting for: ${what}`)
    }
  }

  async pass(ms: number): Promise<void> {
    const end = this.clock.now() + ms
    let isOver = false
    this.clock.after(ms, () => {
      isOver = true
    })
    while (!isOver && this.clock.now() <= end) await this.clock.next()
  }

  /** Cuts a node off and reports its links as down. */
  isolate(nodeId: NodeId): void {
    this.cutOff.add(nodeId)
    for (const [other, { replicas }] of this.stores) {
      if (other !== nodeId) replicas.dispatcher.onLinkDown(nodeId)
      else for (const peer of this.stores.keys()) if (peer !== nodeId) replicas.dispatcher.onLinkDown(peer)
    }
  }

  rejoin(nodeId: NodeId): void {
    this.cutOff.delete(nodeId)
    for (const [other, { replicas }] of this.stores) {
      if (other !== nodeId) replicas.dispatcher.onLinkUp(nodeId)
      else for (const peer of this.stores.keys()) if (peer !== nodeId) replicas.dispatcher.onLinkUp(peer)
    }
  }

  leaderOf(rangeId: RangeId): TestStore | undefined {
    return [...this.stores.values()].find((store) => {
      return !this.cutOff.has(store.nodeId) && store.replicas.replica(rangeId)?.core.role === 'leader'
    })
  }

  async untilLed(): Promise<void> {
    await this.until(() => this.descriptors.every(({ rangeId }) => this.leaderOf(rangeId)), 'a leader for every range')
  }

  async untilLedBy(nodeId: NodeId): Promise<MultiRaftHost> {
    const { replicas } = this.stores.get(nodeId)!
    for (const replica of replicas.replicas()) replica.campaign()
    await this.untilLed()
    return replicas
  }

  /** Sends the request to its range's leader and waits for the reply. */
  async execute(request: RangeRequest): Promise<RangeReply> {
    const replies: RangeReply[] = []
    this.leaderOf(request.rangeId)!.replicas.execute(request, (reply) => replies.push(reply))
    await this.until(() => replies.length > 0, `an answer to ${request.kind}`)
    return replies[0]!
  }

  /** Restarts a node after a power failure. */
  async restart(nodeId: NodeId, limits: Partial<MultiRaftLimits> = {}): Promise<void> {
    const { replicas, disk, engine } = this.stores.get(nodeId)!
    this.isolate(nodeId)
    replicas.close()
    disk.crash({ keep: 'none' })
    await this.#open(nodeId, limits, { disk, engine: engine.crash() })
    this.rejoin(nodeId)
  }

  async #open(nodeId: NodeId, limits: Partial<MultiRaftLimits>, durable?: Durable): Promise<void> {
    const { clock } = this
    const disk = durable?.disk ?? new MemoryDisk({ clock, latencyMs: (operation) => (operation === 'sync' ? 1 : 0) })
    const engine = durable?.engine ?? new MemoryEngine({ clock })
    const opening = async (): Promise<void> => {
      const log = await MultiRaftLog.open({ disk, clock, logger: silentLogger, segmentBytes: 1 << 20 })
      const stateStore = await StateStore.open({ engine, disk, clock, logger: silentLogger })
      if (durable === undefined)
        await stateStore.replicaRecords.create(
          this.descriptors.flatMap((descriptor) => {
            const replicaId = descriptor.replicas[nodeId - 1]?.replicaId
            if (replicaId === undefined) return []
            log.createGroup(replicaId).append([], { term: 0, vote: 0, commitIndex: 0 })
            return [{ descriptor, replicaId, applied: { index: 0, term: 0 } }]
          }),
        )
      const fatal: unknown[] = []
      const issuer = new FakeTimestampIssuer()
      const replicas = new MultiRaftHost({
        protocol: FIRST_PROTOCOL,
        nodeId,
        clock,
        random: new SeededRandom(nodeId),
        logger: silentLogger,
        disk,
        log,
        stateStore,
        links: {
          isUp: (node) => this.#reaches(nodeId, node),
          roundTripMs: () => this.roundTripMs,
          sendRaft: (to, rangeId, message) => this.#send(nodeId, to, rangeId, message),
          sendSnapshot: (to, message) => this.#sendSnapshot(nodeId, to, message),
          sendRequest: (to, request, onReply) => this.#sendRequest(nodeId, to, request, onReply),
        },
        limits: { ...defaultMultiRaftLimits, stateFlushWaitMsMax: 0, ...limits },
        timestamps: this.oracle.source(),
        oracle: issuer,
        onSystemLeadership: (range) => {
          issuer.leadership = range
        },
        lookUpOutcome: (intent, at) => this.lookUpOutcome(intent, at),
        onDescriptors: () => {},
        afterListing: (then) => then(),
        onStoreChanged: () => {},
        onFatal: (error) => fatal.push(error),
      })
      this.stores.set(nodeId, { nodeId, disk, engine, log, stateStore, replicas, fatal, issuer })
    }
    await clock.run(opening())
  }

  #sendSnapshot(from: NodeId, to: NodeId, message: SnapshotMessage): boolean {
    if (!this.#reaches(from, to) || this.refusesSnapshot(message)) return false
    this.snapshotMessages.push(message)
    this.clock.defer(() => {
      if (this.#reaches(from, to)) this.stores.get(to)!.replicas.dispatcher.onSnapshot(from, message)
    })
    return true
  }

  #sendRequest(from: NodeId, to: NodeId, request: RangeRequest, onReply: (reply?: RangeReply) => void): boolean {
    if (!this.#reaches(from, to)) return false
    if (request.kind === 'terms') this.termsAsked.push({ to, rangeIds: request.rangeIds })
    const sendReply = (reply: RangeReply): void => {
      const delayMs = this.replyDelaysMs.get(to)
      if (delayMs === undefined) this.clock.defer(() => onReply(reply))
      else this.clock.after(delayMs, () => onReply(reply))
    }
    this.clock.defer(() => {
      if (!this.#reaches(from, to)) onReply(undefined)
      else this.stores.get(to)!.replicas.execute(request, sendReply)
    })
    return true
  }

  #reaches(from: NodeId, to: NodeId): boolean {
    return this.stores.has(to) && !this.cutOff.has(from) && !this.cutOff.has(to)
  }

  #send(from: NodeId, to: NodeId, rangeId: RangeId, message: Message): boolean {
    if (!this.#reaches(from, to) || this.refusesRaft(message)) return false
    this.messages++
    this.clock.defer(() => {
      if (this.#reaches(from, to) && !this.loses(message))
        this.stores.get(to)!.replicas.dispatcher.onRaft(from, rangeId, message)
    })
    return true
  }
}

export function writeOf(descriptor: Descriptor, key: string, value: string): WriteRequest {
  const builder = new WriteBlockBuilder(descriptor.epoch.version)
  builder.put(0, key, new TextEncoder().encode(value))
  return { kind: 'write', rangeId: descriptor.rangeId, count: 1, block: builder.take() }
}

export function stepOf(descriptor: Descriptor, key: string, step: TransactionStep): RangeRequest {
  const block = new WriteBlockBuilder(descriptor.epoch.version).transact(0, key, step).take()
  return { kind: 'write', rangeId: descriptor.rangeId, count: 1, block }
}

export function readOf(descriptor: Descriptor, key: string, at = 0): RangeRequest {
  return {
    kind: 'read',
    rangeId: descriptor.rangeId,
    epochVersion: descriptor.epoch.version,
    at,
    byFollower: false,
    keys: [key],
  }
}

export function getsOf({ rangeId }: Descriptor, ...keys: string[]): RangeRequest {
  return { kind: 'gets', rangeId, keys, rangeIds: keys.map(() => rangeId) }
}

export function keyIn(descriptor: Descriptor, suffix: string): string {
  return `${descriptor.start === '' ? '\x00' : descriptor.start}${suffix}`
}
