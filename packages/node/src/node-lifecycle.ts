import { Deferred, type Incarnation, InvariantViolation, type NodeId, type Timer, waitAtMost } from '@cordillera/base'
import type { NodeState } from './node-assembly.js'
import { NodeAssembly } from './node-assembly.js'
import type { NodeHealth } from './node-health.js'
import { listParts, type NodePart, SECOND_MS } from './node-parts.js'
import type { OpenedParts } from './opened-parts.js'
import { announceDraining, serve } from './serve.js'

/** How long a closing node waits for the oracle's last record. It may still commit after a restart. */
const RESIGN_MS = 250
/**
 * An idle node runs placement and its other jobs of each second in only one of this many idle
 * intervals, because they would otherwise be most of what an idle node costs.
 */
const IDLE_INTERVALS_PER_ROUND = 8

/** Starts a node, passes each second and each change of a link to its parts, and stops it. */
export class NodeLifecycle implements NodeState {
  readonly node: NodeAssembly
  phase: NodeState['phase'] = 'running'
  failure: Error | undefined
  readonly #failed = new Deferred<Error>()
  readonly failed = this.#failed.promise
  readonly #parts: readonly NodePart[]
  readonly #timers: Timer[] = []
  #closing: Promise<void> | undefined
  #idleIntervals = 0

  constructor(opened: OpenedParts, Health: typeof NodeHealth | undefined) {
    this.node = new NodeAssembly(opened, this, Health)
    this.#parts = listParts(this.node, this)
  }

  start(): void {
    const { config, platform, identity, idleTimers, log, links } = this.node.opened
    const { router, replicas } = this.node.data
    const { nodeId, document, clusterId, incarnation } = identity
    const { hasIdleMode, knownBatch = 0 } = config
    serve(this.node, this)
    router.learn(document.descriptors)
    router.learn(replicas.descriptors())
    // A node that has noticed the loss of its log's end has quarantined all its replicas.
    const recoveredBatch = log.recoveredBatch < knownBatch ? log.durableBatch : log.recoveredBatch
    links.identify({ clusterId, nodeId, incarnation }, { recoveredBatch, nonce: platform.random.u32() })
    this.node.maintenance.space.measure()
    this.#timers.push(idleTimers.everyTick(SECOND_MS, () => this.#onSecond()))
    for (const part of this.#parts) if (part.startTimer) this.#timers.push(part.startTimer(idleTimers))
    if (hasIdleMode) this.#timers.push(idleTimers.allow(() => this.#hasWork()))
    for (const part of this.#parts) part.start?.()
    platform.logger.info('node-started', {
      clusterId,
      nodeId,
      incarnation,
      replicas: replicas.size,
      quarantined: replicas.registry.quarantined.size,
    })
  }

  onLinkUp(peer: NodeId, incarnation: Incarnation): void {
    for (const part of this.#parts) part.onLinkUp?.(peer, incarnation)
    if (this.phase !== 'running') announceDraining(this.node.rpc, peer)
  }

  onLinkDown(peer: NodeId): void {
    const isAnnounced = this.node.data.replicas.leaderships.drainingNodes.has(peer)
    for (const part of this.#parts) part.onLinkDown?.(peer, isAnnounced)
  }

  prepareToStop(): void {
    this.node.controlPlane.safeStop.isStopping = true
  }

  async drain(timeoutMs: number): Promise<void> {
    if (this.phase !== 'running') return
    const { opened, rpc, data, members, watches } = this.node
    const { clock, logger } = opened.platform
    this.phase = 'draining'
    opened.idleTimers.wake()
    this.prepareToStop()
    logger.info('draining')
    watches.close()
    for (const { nodeId } of members.registered()) announceDraining(rpc, nodeId)
    const deadline = clock.now() + timeoutMs
    const drained = data.router.drain()
    // Work that waits for a lost range must leave time to hand over the healthy ones.
    await waitAtMost(clock, timeoutMs / 2, drained)
    await data.replicas.drain(Math.max(0, deadline - clock.now()))
    await waitAtMost(clock, Math.max(0, deadline - clock.now()), drained)
    logger.info('drained')
  }

  close(): Promise<void> {
    this.#closing ??= this.#close()
    return this.#closing
  }

  fail(cause: unknown): void {
    if (this.phase === 'closed') return
    const error = cause instanceof Error ? cause : new InvariantViolation(String(cause))
    this.node.opened.platform.logger.error('store-stopped', { error: error.message, stack: error.stack })
    this.failure = error
    this.#stop()
    void this.node.opened.links.close()
    this.#failed.resolve(error)
  }

  #onSecond(): void {
    const { log, stateStore, idleTimers } = this.node.opened
    // An idle store has no write that would report the failure.
    const failure = log.failure ?? stateStore.failure
    if (failure !== undefined) this.fail(failure)
    if (this.phase === 'closed') return
    if (idleTimers.isIdle && ++this.#idleIntervals % IDLE_INTERVALS_PER_ROUND !== 0) {
      for (const part of this.#parts) part.onIdleSecond?.()
    } else {
      for (const part of this.#parts) part.onSecond?.()
    }
  }

  #hasWork(): boolean {
    const { opened, data, watches } = this.node
    return this.phase !== 'running' || data.replicas.hasWork || opened.links.hasWork || watches.hasWork
  }

  async #close(): Promise<void> {
    const { platform, protocol, idleTimers, stateStore, log, links, damage } = this.node.opened
    const { oracle, replicas } = this.node.data
    idleTimers.wake()
    await waitAtMost(platform.clock, RESIGN_MS, oracle.resign())
    if (this.phase === 'closed') return
    replicas.storeMonitor.checkFreeBytes()
    this.#stop()
    log.stopWaiting()
    await links.close()
    await protocol.close()
    await damage.save()
    // A process in another container may take the directory as soon as the state database closes.
    const hasRoom = !replicas.storeMonitor.isShort
    await stateStore.close(hasRoom, () => log.close({ isTrimming: hasRoom }))
    platform.logger.info('closed')
  }

  #stop(): void {
    this.phase = 'closed'
    for (const timer of this.#timers) timer.cancel()
    for (const part of this.#parts) part.close?.()
  }
}
