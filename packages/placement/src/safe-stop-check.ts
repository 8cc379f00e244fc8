import { type NodeId, type ReplicaId, sleep } from '@cordillera/base'
import { defineRpc, schema } from '@cordillera/rpc'
import * as v from 'valibot'
import type { PlacementContext } from './placement-context.js'
import type { Unavailability } from './rules/stop-obstacle.js'

type SafeStopCheckDeps = Pick<PlacementContext, 'rpc' | 'links' | 'members' | 'replicas' | 'clock'>

/** A follower that needs longer for its backlog would make writes wait for as long. */
const CATCH_UP_MS = 1_000
/** The check is local, and a healthy follower catches up within a round trip and a sync. */
const POLL_MS = 25
/**
 * A node that was told that it may stop must begin to do so within this time. A forgotten permit
 * must not block other nodes for long.
 */
const PERMIT_MS = 60_000

const ids = v.array(schema.id)
const AVAILABILITY = defineRpc({
  name: 'availability',
  request: v.null(),
  reply: v.object({ isStopping: v.boolean(), hasPermit: v.boolean(), quarantined: ids, lagging: ids, unlinked: ids }),
  timeoutMs: CATCH_UP_MS + 1_000,
})
/** Tells a sibling that its machine has the stop permit. */
const SHARE_PERMIT = defineRpc({
  name: 'share-stop-permit',
  request: v.null(),
  reply: schema.nothing,
  timeoutMs: 1_000,
})

/** Asks every node whether it can be counted on right now. Heartbeats are too old for that. */
export class SafeStopCheck {
  /** This node is about to stop, though it may still serve requests. */
  isStopping = false
  readonly #deps: SafeStopCheckDeps
  /** The running attempts to take the stop permit. Other nodes see them as the permit itself. */
  #claims = 0
  #permitEndsMs = Number.NEGATIVE_INFINITY

  constructor(deps: SafeStopCheckDeps) {
    this.#deps = deps
    deps.rpc.handle(AVAILABILITY, async () => ({
      lagging: await this.#lagging(),
      isStopping: this.isStopping,
      hasPermit: this.#claims > 0 || deps.clock.now() < this.#permitEndsMs,
      quarantined: Array.from(deps.replicas.registry.quarantined.values(), ({ state }) => state.replicaId),
      unlinked: this.#unlinked(),
    }))
    deps.rpc.handle(SHARE_PERMIT, () => this.#keepPermit())
  }

  /**
   * Takes the stop permit for this machine, or returns the obstacle. `check` must ask all nodes.
   *
   * A node shows its claim before it asks the others. So of two nodes that try together, at least
   * one sees the other's claim, or gets no answer and counts that node as down.
   */
  async takePermit(check: () => Promise<string | undefined>): Promise<string | undefined> {
    // A node that has to wait anyway must not keep the others waiting with its claims.
    const obstacle = await check()
    if (obstacle !== undefined) return obstacle
    const { rpc, members } = this.#deps
    this.#claims++
    try {
      const lateObstacle = await check()
      if (lateObstacle !== undefined) return lateObstacle
      const machine = members.machineOf(rpc.self)
      const siblings = members.nodeIds().filter((id) => id !== rpc.self && members.machineOf(id) === machine)
      await Promise.all(siblings.map((id) => rpc.tryCall(id, SHARE_PERMIT, null)))
      return this.#keepPermit()
    } finally {
      this.#claims--
    }
  }

  #keepPermit(): undefined {
    this.#permitEndsMs = this.#deps.clock.now() + PERMIT_MS
  }

  async unavailability(): Promise<Unavailability> {
    const { rpc, members } = this.#deps
    const nodeIds = members.nodeIds()
    const replies = await Promise.all(nodeIds.map((nodeId) => rpc.tryCall(nodeId, AVAILABILITY, null)))
    return {
      silent: nodeIds.filter((_, i) => replies[i] === undefined),
      stopping: nodeIds.filter((_, i) => replies[i]?.isStopping),
      permitted: nodeIds.filter((_, i) => replies[i]?.hasPermit),
      quarantined: replies.flatMap((reply) => reply?.quarantined ?? []),
      lagging: replies.flatMap((reply) => reply?.lagging ?? []),
      brokenLinks: nodeIds.flatMap((from, i) => replies[i]?.unlinked.map((to) => ({ from, to })) ?? []),
    }
  }

  #unlinked(): NodeId[] {
    const { rpc, links, members } = this.#deps
    return members.nodeIds().filter((node) => node !== rpc.self && (!links.isUp(node) || links.isRelayed(node)))
  }

  /**
   * The voters that do not reach the present commit index in time. Waiting measures what a count of
   * entries or bytes cannot: the speed of the link and the disk, which all ranges of a node share.
   */
  async #lagging(): Promise<ReplicaId[]> {
    const { rpc, clock, links, replicas } = this.#deps
    let backlogs = [...replicas.replicas()].flatMap(({ core, descriptor }) =>
      descriptor.replicas
        .filter(({ nodeId, type }) => core.role === 'leader' && type !== 'learner' && nodeId !== rpc.self)
        .map(({ nodeId, replicaId }) => ({ core, nodeId, replicaId, index: core.commitIndex })),
    )
    const deadlineMs = clock.now() + CATCH_UP_MS
    for (;;) {
      backlogs = backlogs.filter(({ core, replicaId, index }) => (core.progressOf(replicaId)?.matchIndex ?? 0) < index)
      const mayCatchUp = clock.now() < deadlineMs && backlogs.some(({ nodeId }) => links.isUp(nodeId))
      if (!mayCatchUp) return backlogs.map(({ replicaId }) => replicaId)
      await sleep(clock, POLL_MS)
    }
  }
}
