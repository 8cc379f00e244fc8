import {
  CordilleraError,
  type LogFields,
  type Logger,
  MemoryBudget,
  type Random,
  type Release,
  SeededRandom,
  sleep,
} from '@cordillera/base'
import { type BootstrapConfig, CordilleraNode, IDENTITY_FILE, NodeHealth } from '@cordillera/node'
import type { Entry } from '@cordillera/raft-core'
import type { Descriptor } from '@cordillera/ranges'
import type { MultiRaftLimits, Replica, ReplicaObserver } from '@cordillera/replicas'
import { MemoryDisk, MemoryEngine, RowCacheBudget, type WrittenAt } from '@cordillera/storage'
import { sha256 } from '@noble/hashes/sha2.js'
import { MachineClock } from './machine-clock.js'
import { THIS_RELEASE } from './releases.js'
import { ProcessClock, type VirtualClock } from './virtual-clock.js'
import type { VirtualCpu } from './virtual-cpu.js'
import type { VirtualHost } from './virtual-network.js'
import { VirtualTransport } from './virtual-transport.js'

const STATE_ROTS = ['lost', 'older copy', 'bit', 'lost batch', 'lost batch'] as const

/**
 * A killed process keeps all its writes, and its connections are reset. A power loss keeps a random
 * part of the unsynced writes, and connections go silent.
 */
export type Crash = 'killed' | 'power-lost'

type NodeStatus =
  | { readonly kind: 'down' }
  | { readonly kind: 'starting' }
  | { readonly kind: 'up' | 'closing'; readonly node: CordilleraNode }
  /** The node refused to start, or stopped itself. */
  | { readonly kind: 'failed'; readonly error: unknown }

interface SimulatedNodeOptions {
  readonly clock: VirtualClock
  readonly host: VirtualHost
  readonly cpu: VirtualCpu
  readonly random: Random
  readonly bootstrap: BootstrapConfig
  /** Replaces `bootstrap` after a wipe, so that the node does not bootstrap a second cluster. */
  readonly bootstrapAfterWipe: BootstrapConfig
  readonly limits: MultiRaftLimits
  readonly segmentBytes: number
  readonly smallSegmentBytes: number
  readonly skipsSyncs: boolean | undefined
  readonly scrubMs: number
  readonly hasIdleMode: boolean | undefined
  readonly finalizeAfterMs: number | undefined
  readonly slowReadMsMax: number | undefined
  readonly budgetBytes: number
  /** Without them, the log and the state database have the sizes of production. */
  readonly checks: NodeChecks | undefined
  readonly onEvent: (level: string, event: string, fields?: LogFields) => void
}

/** The hooks through which the tests of the engine follow every step of a node. */
export interface NodeChecks {
  readonly checker: Required<ReplicaObserver> & {
    checkSpans(descriptors: readonly Descriptor[], isWhole: boolean): void
  }
  readonly upgradeChecker: {
    readonly isFinalizing: boolean
    onEvent(address: string, release: Release, event: string, fields?: LogFields): void
    onEntries(address: string, entries: readonly Entry[], readIdentity: () => Uint8Array): void
  }
}

export interface DiskImage {
  readonly identity: MemoryDisk
  readonly log: MemoryDisk
  readonly engine: MemoryEngine
}

/** Small, so that even short runs read entries back from the disk. */
const LOG_CACHE_BYTES_MAX = 16 << 10
/** Small, so that nodes often crash in the middle of a flush. */
const FLUSH_PART_BYTES_MAX = 1 << 10
/** Room for a few pages and segments, so that reads often evict some. */
const ROW_CACHE_BYTES_MAX = 4 << 10
/** Zeroing a large segment in advance would cost more real time than most runs take. */
const PREPARE_AFTER_MS = 2 ** 31
/** Not zero, so that reads and crashes can happen while a write is under way. */
const ENGINE_WRITE_MS = 3
/** Longer than a replica pauses between two attempts to read. */
const CORRECTION_MS = 3_000
/** Enough for a transfer of leadership, which gives up after one election timeout. */
const DRAIN_TIMEOUT_MS = 2_000

/** A machine with virtual disks that runs the production node, and the faults it can suffer. */
export class SimulatedNode {
  readonly address: string
  identityDisk: MemoryDisk
  logDisk: MemoryDisk
  engine: MemoryEngine
  readonly clock: MachineClock
  readonly cpu: VirtualCpu
  syncExtraMs = 0
  /** The log and the engine share this bandwidth, and wait for it in one queue. */
  diskBytesPerMs = Number.POSITIVE_INFINITY
  slowReads = 0
  /** A disk fault was injected, so the node may stop itself or some of its replicas. */
  hasBadDisk = false
  /** Synced log data was corrupted or lost. */
  isDamaged = false
  isWiped = false
  /** The disks were rolled back. The node starts only once more, and must be rejected. */
  isOutdated = false
  /** The flag of its next start. */
  weight: number | undefined
  wasStarted = false
  /** Set it before the first start. */
  locality = ''
  /** The release of the next start. */
  installed = THIS_RELEASE
  /** The release of the latest process. */
  release = THIS_RELEASE
  /** The budget of the latest process. */
  budget: MemoryBudget | undefined
  readonly #options: SimulatedNodeOptions
  readonly #newDisk: () => MemoryDisk
  #engineAtStart: MemoryEngine | undefined
  #diskFreeAtMs = 0
  #process: ProcessClock
  #status: NodeStatus = { kind: 'down' }
  #replicas: Replica[] = []

  constructor(options: SimulatedNodeOptions) {
    const { clock, host, random } = options
    this.#options = options
    this.address = host.address
    this.cpu = options.cpu
    this.clock = new MachineClock(clock, random.below(100_000) / 1_000)
    const latencyMs = (operation: string, bytes: number): number => {
      if (operation === 'write') return random.below(100) / 1_000 + this.#queueForDisk(bytes)
      if (operation !== 'sync' && operation !== 'syncDirectory') return random.below(100) / 1_000
      return 0.5 + random.below(3_000) / 1_000 + (random.below(300) === 0 ? 100 : 0) + this.syncExtraMs
    }
    this.#newDisk = () => new MemoryDisk({ clock: this.clock, latencyMs })
    this.identityDisk = this.#newDisk()
    this.logDisk = this.#newDisk()
    this.engine = this.#newEngine()
    this.#process = new ProcessClock(this.clock)
  }

  get status(): NodeStatus {
    return this.#status
  }

  get node(): CordilleraNode | undefined {
    return this.#status.kind === 'up' ? this.#status.node : undefined
  }

  /** The clock of the latest process. */
  get process(): ProcessClock {
    return this.#process
  }

  /** The open replicas of the latest process. */
  get replicas(): readonly Replica[] {
    return this.#replicas.filter(({ isClosed }) => !isClosed)
  }

  get descriptors(): Descriptor[] {
    return this.replicas.map(({ descriptor }) => descriptor)
  }

  /** True until `node` has closed or crashed. */
  runs(node: CordilleraNode): boolean {
    return 'node' in this.#status && this.#status.node === node
  }

  /** Starts the process. The node is up once it has an identity, which may never happen. */
  start(bootstrap: BootstrapConfig = this.#bootstrap): void {
    if (this.#status.kind !== 'down' && this.#status.kind !== 'failed') return
    this.wasStarted = true
    if (!this.isOutdated) this.#launch(bootstrap)
  }

  #launch(bootstrap: BootstrapConfig): void {
    const { host, limits, random, segmentBytes, smallSegmentBytes, skipsSyncs, scrubMs, checks } = this.#options
    host.powerOn()
    this.release = this.installed
    const process = new ProcessClock(this.clock)
    this.#process = process
    this.budget = new MemoryBudget(process, this.#options.budgetBytes)
    this.#status = { kind: 'starting' }
    CordilleraNode.start(
      {
        peerAddress: this.address,
        httpAddress: '',
        bootstrap,
        weight: this.weight,
        locality: this.locality,
        replicas: limits,
        scrubMs,
        hasIdleMode: this.#options.hasIdleMode,
        skipsSyncs,
        log: {
          segmentBytes,
          smallSegmentBytes,
          ...(checks ? { cacheBytesMax: LOG_CACHE_BYTES_MAX } : { prepareAfterMs: PREPARE_AFTER_MS }),
        },
        state: {
          ...(checks && { flushPartBytesMax: FLUSH_PART_BYTES_MAX }),
          ...((checks || this.#options.slowReadMsMax) && { rowCacheBudget: new RowCacheBudget(ROW_CACHE_BYTES_MAX) }),
        },
        release: this.release,
        finalizeAfterMs: this.#options.finalizeAfterMs,
      },
      {
        clock: process,
        busyMs: () => this.cpu.busyMs,
        sha256: () => sha256.create(),
        random: new SeededRandom(random.u32()),
        identityDisk: this.identityDisk,
        logDisk: this.logDisk,
        openEngine: async ({ replace }) => {
          if (replace) this.engine = this.#newEngine()
          this.engine.settleBatches()
          this.engine.queueMs = (bytes) => this.#queueForDisk(bytes)
          this.#engineAtStart = this.engine.clone()
          this.#slowDownReads(process)
          return this.engine
        },
        transport: new VirtualTransport({ host, clock: process, budget: this.budget }),
        logger: this.#logger(process),
        // Rolled-back replicas have lost durable data by design, so the checker skips them.
        ...(this.isOutdated ? {} : { observer: { replicas: this.#observer(checks) } }),
      },
      NodeHealth,
    ).then(
      (node) => this.#onStarted(process, node),
      (error) => this.#onFailed(process, error),
    )
  }

  crash(how: Crash): void {
    const { host, random } = this.#options
    if (this.#status.kind === 'down') return
    this.#process.kill()
    this.resume()
    if (how === 'killed') host.killProcess()
    else host.powerOff()
    const keep = how === 'killed' ? 'all' : random
    this.identityDisk.crash({ keep })
    this.logDisk.crash({ keep })
    this.engine = how === 'killed' ? this.engine.kill() : this.engine.crash()
    this.#status = { kind: 'down' }
  }

  /** Drains and closes the node, as SIGTERM does. */
  close(): void {
    const { node } = this
    if (node === undefined) return
    const process = this.#process
    this.#status = { kind: 'closing', node }
    const closing = async (): Promise<void> => {
      await node.drain(DRAIN_TIMEOUT_MS)
      await node.close()
      if (!process.isAlive) return
      process.kill()
      this.#options.host.killProcess()
      await this.engine.close()
      this.engine = this.engine.reopen()
      this.#status = { kind: 'down' }
    }
    closing().catch((error) => this.#onFailed(process, error))
  }

  /** Freezes the machine. Incoming messages wait. */
  pause(): void {
    this.clock.pause()
    this.#options.host.pause()
  }

  resume(): void {
    this.clock.resume()
    this.#options.host.resume()
  }

  stallSyncs(): void {
    this.logDisk.stallSyncs()
  }

  releaseSyncs(): void {
    this.clock.defer(() => this.logDisk.releaseSyncs())
  }

  /** Fails the next write or sync on one of the machine's disks. */
  failDisk(disk: MemoryDisk, operation: 'write' | 'sync'): void {
    this.hasBadDisk = true
    disk.fail({ operation, code: 'EIO' })
  }

  /** Fails all writes to the state database until it is reopened or healed. */
  failState(): void {
    this.hasBadDisk = true
    this.engine.failWrites(new Error('EIO: the state database cannot be written'))
  }

  /**
   * Fails the point reads of the state database's rows whose keys contain `text`, until it is
   * reopened or healed. A `flipped bit` also ends when the node has it corrected.
   */
  failStateReads(cause: 'shortage' | 'flipped bit' | 'damage', text: string): void {
    const { engine } = this
    const error = new Error(cause === 'shortage' ? 'IO error: Too many open files' : 'Corruption: checksum mismatch')
    this.hasBadDisk = true
    engine.failReads((key) => (key.includes(text) ? error : undefined))
    if (cause !== 'flipped bit') return
    engine.verify = async () => {
      await sleep(this.clock, CORRECTION_MS)
      engine.failReads(undefined)
    }
  }

  releaseState(): void {
    this.clock.defer(() => this.engine.releaseWrites())
  }

  /** A full disk does not count as bad. It may fail a start, but must not stop a running node. */
  fillDisk(bytesLeft: number): void {
    this.logDisk.capacityBytes = this.logDisk.usedBytes + bytesLeft
  }

  get isStartingOnFullDisk(): boolean {
    return this.#status.kind === 'starting' && Number.isFinite(this.logDisk.capacityBytes)
  }

  emptyDisk(): void {
    this.logDisk.capacityBytes = Number.POSITIVE_INFINITY
  }

  /**
   * Flips a bit in the log or truncates an older segment, and returns the location, if any. The
   * last batch is spared, because damage there is indistinguishable from a torn write.
   */
  rot(random: Random): string | undefined {
    const { logDisk } = this
    const { lastWrittenThrough: last, lastSyncedThrough: synced } = logDisk
    const names = logDisk.names()
    const name = names[random.below(Math.max(1, names.length))]
    const length = name === undefined ? 0 : name === last?.name ? last.position : logDisk.contents(name).length
    if (name === undefined || length === 0) return undefined
    const offset = random.below(length)
    // A power loss can drop an unfinished write, which makes the batch before it the last one.
    if (name === synced?.name && offset >= synced.position) return undefined
    this.hasBadDisk = true
    this.isDamaged = true
    if (name !== last?.name && random.below(3) === 0) {
      logDisk.truncateFile(name, offset)
      return `${name} cut at ${offset}`
    }
    logDisk.flipBit(name, offset, random.below(8))
    return `${name} ${offset}`
  }

  /** Kills the process, damages its state database and returns a description of the damage. */
  rotState(random: Random, wanted?: (typeof STATE_ROTS)[number]): string {
    this.crash('killed')
    this.hasBadDisk = true
    const age = 1 + random.below(6)
    const kind = wanted ?? STATE_ROTS[random.below(STATE_ROTS.length)]
    if (kind === 'bit' && !this.engine.isEmpty) {
      const place = random.below(1_000) / 1_000
      this.engine = this.engine.withFlippedBit(place)
      return `bit at ${place}`
    }
    if (kind === 'older copy' && this.#engineAtStart !== undefined) {
      this.engine = this.#engineAtStart.clone()
      return 'older copy'
    }
    const engine = kind === 'lost' ? undefined : this.engine.withoutBatch(age)
    this.engine = engine ?? this.#newEngine()
    return engine === undefined ? 'lost' : `lost batch ${age}`
  }

  /** Kills the process and replaces its disks with empty ones. */
  wipe(): void {
    this.crash('killed')
    this.hasBadDisk = true
    this.isDamaged = true
    this.isWiped = true
    this.identityDisk = this.#newDisk()
    this.logDisk = this.#newDisk()
    this.engine = this.#newEngine()
  }

  image(): DiskImage {
    const { clock } = this
    return { identity: this.identityDisk.clone(clock), log: this.logDisk.clone(clock), engine: this.engine.clone() }
  }

  /** Restarts the process on an old image of its disks. */
  restore({ identity, log, engine }: DiskImage): void {
    this.crash('killed')
    this.identityDisk = identity
    this.logDisk = log
    this.engine = engine
    this.#launchOutdated()
  }

  /**
   * Restarts the process with its log truncated at `from`. Does nothing and returns false if the
   * log has moved on to another segment.
   */
  tryTruncateLog(from: WrittenAt | undefined): boolean {
    const last = this.logDisk.lastWrittenThrough
    if (from === undefined || last?.name !== from.name || last.begun !== from.begun) return false
    this.crash('killed')
    this.logDisk.truncateFile(from.name, from.position)
    this.#launchOutdated()
    return true
  }

  #launchOutdated(): void {
    this.hasBadDisk = true
    this.isDamaged = true
    this.isOutdated = true
    this.#launch(this.#bootstrap)
  }

  get #bootstrap(): BootstrapConfig {
    return this.isWiped ? this.#options.bootstrapAfterWipe : this.#options.bootstrap
  }

  /** The engine keeps changing between slow and fast. A few reads outlast several flushes. */
  #slowDownReads(process: ProcessClock): void {
    const { slowReadMsMax } = this.#options
    if (slowReadMsMax === undefined) return
    const { engine } = this
    const random = new SeededRandom(this.#options.random.u32())
    engine.readDelayMs = () => {
      this.slowReads++
      return 0.1 + random.below(random.below(10) === 0 ? slowReadMsMax : 2)
    }
    const change = (): void => {
      engine.isSlow = random.below(5) > 0
      process.after(1 + random.below(400), change)
    }
    change()
  }

  /** Returns the time until a write of this size has passed the queue. */
  #queueForDisk(bytes: number): number {
    if (this.diskBytesPerMs === Number.POSITIVE_INFINITY) return 0
    const nowMs = this.#options.clock.now()
    this.#diskFreeAtMs = Math.max(this.#diskFreeAtMs, nowMs) + bytes / this.diskBytesPerMs
    return this.#diskFreeAtMs - nowMs
  }

  #newEngine(): MemoryEngine {
    return new MemoryEngine({ clock: this.clock, writeDelayMs: ENGINE_WRITE_MS })
  }

  /** Undoes all faults except damage to data. */
  heal(): void {
    this.resume()
    this.clock.drift(1)
    this.clock.jump(0)
    this.syncExtraMs = 0
    this.emptyDisk()
    this.logDisk.clearFaults()
    this.identityDisk.clearFaults()
    this.releaseSyncs()
    this.engine.failWrites(undefined)
    this.engine.failReads(undefined)
    this.releaseState()
  }

  /** After the store's ranges change, the next `onReady` checks that they do not overlap. */
  #observer(checks: NodeChecks | undefined): ReplicaObserver {
    const checker = checks?.checker
    const replicas: Replica[] = []
    this.#replicas = replicas
    let isChanged = false
    return {
      onOpened: (replica) => {
        replicas.push(replica)
        isChanged = true
        checker?.onOpened(replica)
      },
      onReady: (replica, ready) => {
        if (isChanged) checker?.checkSpans(this.descriptors, false)
        isChanged = false
        checker?.onReady(replica, ready)
        checks?.upgradeChecker.onEntries(this.address, ready.entries, () => this.identityDisk.contents(IDENTITY_FILE))
      },
      onSynced: (replica, ready) => checker?.onSynced(replica, ready),
      onConfiguration: (replica) => checker?.onConfiguration(replica),
      onRestored: (replica) => {
        isChanged = true
        checker?.onRestored(replica)
      },
      onSplit: (replica, right) => {
        isChanged = true
        checker?.onSplit(replica, right)
      },
      onMerged: (replica, right) => {
        isChanged = true
        checker?.onMerged(replica, right)
      },
    }
  }

  #onStarted(process: ProcessClock, node: CordilleraNode): void {
    if (!process.isAlive) return
    this.#status = { kind: 'up', node }
    void node.failed.then((error) => this.#onFailed(process, error))
  }

  #onFailed(process: ProcessClock, error: unknown): void {
    if (!process.isAlive) return
    this.#options.onEvent('error', 'process-failed', { error: describe(error) })
    this.crash('killed')
    this.#status = { kind: 'failed', error }
  }

  #logger(process: ProcessClock): Logger {
    const log = (level: string) => (event: string, fields?: LogFields) => {
      if (process.isAlive) this.#options.onEvent(level, event, fields)
    }
    return { debug: log('debug'), info: log('info'), warn: log('warn'), error: log('error') }
  }
}

function describe(error: unknown): string {
  if (error instanceof CordilleraError) return `${error.code}: ${error.message}`
  return error instanceof Error ? (error.stack ?? error.message) : String(error)
}
