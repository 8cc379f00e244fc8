import {
  CordilleraError,
  type Key,
  keyFromText,
  MemoryBudget,
  type NodeId,
  SeededRandom,
  silentLogger,
  type Version,
} from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { type Command, type Descriptor, decodeWriteBlock, type VersionedValue } from '@cordillera/ranges'
import {
  RangeDirectory,
  type RangeReply,
  type RangeRequest,
  type RangeSender,
  type ReadRequest,
  type ScanRequest,
  type WriteRequest,
} from '@cordillera/rpc'
import type { SnapshotSource } from '@cordillera/timestamps'
import { defaultRouterLimits, Router, type RouterLimits, type RouterOptions } from '../index.js'

export interface Sent {
  readonly node: NodeId
  readonly request: RangeRequest
  readonly atMs: number
  reply(reply: RangeReply | undefined): void
}

/** Holds requests until the test answers them. */
export class RecordedCalls implements RangeSender {
  readonly self = 1
  readonly down = new Set<NodeId>()
  readonly refusesToSend = new Set<NodeId>()
  readonly sent: Sent[] = []
  roundTripMs = (_node: NodeId): number => 0
  /** Answers a request automatically, unless it returns undefined. */
  script: ((node: NodeId, request: RangeRequest) => RangeReply | 'lost' | undefined) | undefined
  readonly #clock: ManualClock

  constructor(clock: ManualClock) {
    this.#clock = clock
  }

  send(node: NodeId, request: RangeRequest, onReply: (reply: RangeReply | undefined) => void): boolean {
    const isRefused = this.down.has(node) || this.refusesToSend.has(node)
    if (isRefused) return false
    this.sent.push({ node, request, atMs: this.#clock.now(), reply: onReply })
    const reply = this.script?.(node, request)
    if (reply !== undefined) this.#clock.defer(() => onReply(reply === 'lost' ? undefined : reply))
    return true
  }

  isUp(node: NodeId): boolean {
    return !this.down.has(node)
  }

  get last(): Sent {
    return this.sent.at(-1)!
  }
}

/** New snapshots are at 77. */
export class RecordedSnapshots implements SnapshotSource {
  readonly opened: Version[] = []
  readonly closed: [Version, boolean][] = []

  open(at: Version, _deadlineMs: number, done: (error: undefined, at: Version) => void): void {
    this.opened.push(at)
    done(undefined, at === 0 ? 77 : at)
  }

  close(at: Version, mayResume: boolean): void {
    this.closed.push([at, mayResume])
  }
}

export type Answer<Result> = CordilleraError | Result

/** A router on node 1 of three, with recorded calls and a manual clock. */
export function setUp(
  limits: Partial<RouterLimits> = {},
  descriptors: Descriptor[] = [range({ rangeId: 5 })],
  options: Partial<RouterOptions> = {},
) {
  const clock = new ManualClock()
  const calls = new RecordedCalls(clock)
  const missing: Key[] = []
  const lost: number[] = []
  const snapshots = new RecordedSnapshots()
  const random = new SeededRandom(7)
  const ranges = new RangeDirectory({
    rangeSender: calls,
    clock,
    random,
    onMissing: (key) => missing.push(key),
    onLost: (rangeId) => lost.push(rangeId),
  })
  const budget = new MemoryBudget(clock, 100)
  const router = new Router({
    budget,
    ranges,
    incarnation: 1,
    snapshots,
    clock,
    random,
    logger: silentLogger,
    limits: { ...defaultRouterLimits, ...limits },
    ...options,
  })
  router.learn(descriptors)
  const within = (ms = 5000): number => clock.now() + ms
  return {
    clock,
    calls,
    router,
    ranges,
    missing,
    budget,
    lost,
    snapshots,
    put(key: string, value = 'v', deadlineMs = within()): Answer<Version>[] {
      const answers: Answer<Version>[] = []
      router.put(keyFromText(key), Buffer.from(value), deadlineMs, (error, version) => answers.push(error ?? version))
      return answers
    },
    delete(key: string, deadlineMs = within()): Answer<Version>[] {
      const answers: Answer<Version>[] = []
      router.delete(key, deadlineMs, (error, version) => answers.push(error ?? version))
      return answers
    },
    get(key: string, deadlineMs = within()): Answer<VersionedValue | undefined>[] {
      const answers: Answer<VersionedValue | undefined>[] = []
      router.get(key, deadlineMs, (error, value) => answers.push(error ?? value))
      return answers
    },
  }
}

export function range(parts: Partial<Descriptor> & { version?: number; confVersion?: number }): Descriptor {
  const { version = 1, confVersion = 1, rangeId = 5, start = '', end = null } = parts
  const replicas =
    parts.replicas ?? [1, 2, 3].map((nodeId) => ({ replicaId: rangeId * 10 + nodeId, nodeId, type: 'voter' as const }))
  return { rangeId, start, end, epoch: parts.epoch ?? { version, confVersion }, replicas }
}

export function written(request: RangeRequest, version = 1): RangeReply {
  return { kind: 'written', outcomes: Array.from({ length: (request as WriteRequest).count }, () => version) }
}

/** Answers each key with itself as the value. */
export function values(request: RangeRequest): RangeReply {
  const { keys } = request as ReadRequest
  return { kind: 'values', values: keys.map((key) => ({ version: 1, value: Buffer.from(key) })) }
}

export function success(request: RangeRequest): RangeReply {
  if (request.kind === 'write') return written(request)
  if ('keys' in request) return values(request)
  return { kind: 'scanned', entries: [], more: false }
}

type Refused = Extract<RangeReply, { kind: 'refused' }>

export function refused(reason: Refused['reason'], leader = 0, descriptors: readonly Descriptor[] = []): Refused {
  return { kind: 'refused', reason, leader, descriptors }
}

export function commandsOf(request: RangeRequest): readonly Command[] {
  return decodeWriteBlock((request as WriteRequest).block).commands
}

export function epochOf(request: RangeRequest): number {
  if (request.kind === 'write') return decodeWriteBlock(request.block).epochVersion
  return 'epochVersion' in request ? request.epochVersion : 0
}

export function keysOf(request: RangeRequest): Key[] {
  if ('keys' in request) return [...request.keys]
  return request.kind === 'write' ? commandsOf(request).map(({ key }) => key) : [(request as ScanRequest).start]
}

/** The code of the only answer. */
export function codeOf(answers: readonly unknown[]): string | undefined {
  const [answer] = answers
  return answers.length === 1 && answer instanceof CordilleraError ? answer.code : undefined
}
