import type { OperatorRequest } from '@cordillera/api'
import {
  CordilleraError,
  conflict,
  hasCode,
  type Incarnation,
  ignoreCoded,
  type NodeId,
  OPERATOR_CONFLICT_WAIT_MS,
  type RangeId,
  sleep,
  unavailable,
} from '@cordillera/base'
import { SYSTEM_RANGE_ID } from '@cordillera/ranges'
import { awaitCommandsReported } from './driver/await-commands-reported.js'
import { commands, type RecoveryRequest } from './driver/commands.js'
import type { PlacementDriver } from './driver/placement-driver.js'
import {
  fingerprintOf,
  isNodeTask,
  type NodeTask,
  type OperatorRecord,
  type OperatorSubject,
  type OperatorTask,
  subjectsOf,
} from './operators/operator.js'
import type { RangeOperatorRequest } from './operators/operator-builder.js'
import { BY_COMMAND } from './operators/operator-controller.js'
import type { PlacementContext } from './placement-context.js'
import { assertFeasible, withChange } from './rebalance/blockers.js'
import type { DecommissionAnswer } from './rules/decommission.js'
import { explainRange } from './rules/explain.js'
import { REASONS } from './rules/reasons.js'
import { isSilent } from './rules/rebalance-forecast.js'
import { SCATTER_REASON } from './rules/scatter.js'
import { mustSplitFirst } from './rules/split-first.js'
import { stopObstacle } from './rules/stop-obstacle.js'

/** Keeps a refused command from spinning, and allows many attempts while it waits. */
const PAUSE_MS = 200

type NodeRequest = Exclude<OperatorRequest, RangeOperatorRequest>

export interface AdminCommandHandlerDeps extends Pick<PlacementContext, 'clock' | 'rpc' | 'members' | 'operations'> {
  readonly driver: PlacementDriver
}

/** Handles users' commands on the node that runs the placement driver. */
export class AdminCommandHandler {
  readonly #deps: AdminCommandHandlerDeps

  constructor(deps: AdminCommandHandlerDeps) {
    this.#deps = deps
    const { rpc, clock, driver } = deps
    rpc.handle(commands.start, (request) => this.#start(request))
    rpc.handle(commands.list, (known) => {
      const records = driver.active.operators.list()
      const fingerprint = fingerprintOf(records)
      return fingerprint === known ? null : { fingerprint, records }
    })
    rpc.handle(commands.await, ({ operatorId, timeoutMs }) => driver.active.operators.await(operatorId, timeoutMs))
    rpc.handle(commands.cancel, (operatorId) => driver.active.operators.cancel(operatorId))
    rpc.handle(commands.explain, async (rangeId) => {
      await awaitCommandsReported(clock, driver)
      return explainRange(driver.active.clusterState(), rangeId)
    })
    rpc.handle(commands.stopObstacle, ({ nodeId, ...unavailability }) => ({
      obstacle: stopObstacle(driver.active.clusterState(), nodeId, unavailability) ?? null,
    }))
    rpc.handle(commands.scatter, (request) => driver.active.scatter(request))
    rpc.handle(commands.recordSplits, (splits) =>
      driver.active.operators.recordSplits(splits, `${SCATTER_REASON.code}: ${SCATTER_REASON.detail}`),
    )
    rpc.handle(commands.refresh, () => driver.active.refresh())
    rpc.handle(commands.recover, (request) => this.#recover(request))
    rpc.handle(commands.systemRecovered, ({ version }) => {
      const task = { kind: 'recover', rangeId: SYSTEM_RANGE_ID, after: version - 1 } as const
      return driver.active.operators.start(task, BY_COMMAND)
    })
  }

  /**
   * A command waits for another operator on its range, and fails with `UNAVAILABLE` if that takes
   * too long. A command for a node cancels the previous one.
   */
  async #start(request: OperatorRequest): Promise<OperatorRecord> {
    const { driver, clock } = this.#deps
    const deadlineMs = clock.now() + OPERATOR_CONFLICT_WAIT_MS
    const drained = request.kind === 'drain' ? await this.#incarnationOf(request.nodeId) : undefined
    const target: OperatorSubject = isRangeRequest(request) ? `range ${request.rangeId}` : `node ${request.nodeId}`
    // The same task, if another caller started it first. A second merge would take the next range.
    let twin: OperatorTask | undefined
    for (let isFirstTry = true; ; isFirstTry = false) {
      const { operators } = driver.active
      const joined = twin && operators.list().find(({ task }) => task === twin)
      if (joined !== undefined) return joined
      const running = operators.of(target)
      if (running !== undefined && (await this.#isSame(running.task, request))) return running
      const planned = isRangeRequest(request)
        ? await driver.builder.plan(request)
        : this.#planNodeTask(request, drained)
      if (planned.kind === 'change-replicas' && planned.add !== undefined) this.#assertCopyable(planned.rangeId)
      const task: OperatorTask = planned.kind === 'split' ? { ...planned, isPinned: true } : planned
      // Later, the state may hold only because this command has cancelled another operator.
      const alreadyHolds = isFirstTry ? await driver.builder.describeIfHolds(task) : undefined
      try {
        return await operators.start(task, BY_COMMAND, alreadyHolds)
      } catch (error) {
        if (!hasCode(error, 'CONFLICT')) throw error
        if (clock.now() >= deadlineMs) rejectAsPassing(error)
        const rival = operators.taskOf(target)
        twin = rival !== undefined && (await this.#isSame(rival, request)) ? rival : undefined
        const other = twin ? undefined : subjectsOf(task).flatMap((subject) => operators.of(subject) ?? [])[0]
        if (other !== undefined && isNodeTask(other.task))
          await operators.cancel(other.operatorId, 'a later command for its node replaces it').catch(ignoreCoded)
        if (other !== undefined) await operators.await(other.operatorId, deadlineMs - clock.now()).catch(ignoreCoded)
      }
      await sleep(clock, PAUSE_MS)
    }
  }

  /** A copy would keep the range from splitting, so a command waits for that as the rules do. */
  #assertCopyable(rangeId: RangeId): void {
    const state = this.#deps.driver.active.tryClusterState()
    const range = state?.ranges.find(({ descriptor }) => descriptor.rangeId === rangeId)
    if (state && range && mustSplitFirst(state, range)) throw unavailable(`range ${rangeId}: ${REASONS['split-first']}`)
  }

  /** Cancels any other operator on the range, because it cannot finish without a leader. */
  async #recover({ rangeId, acceptDataLoss, fingerprint }: RecoveryRequest): Promise<OperatorRecord> {
    const { operators } = this.#deps.driver.active
    const running = operators.of(`range ${rangeId}`)
    if (running?.task.kind === 'recover') {
      if (acceptDataLoss) return running
      throw conflict(`a recovery of range ${rangeId} is running: operator ${running.operatorId}`)
    }
    const { detail, after } = await this.#deps.operations.recovery.lossOfQuorum.assess(rangeId, fingerprint)
    if (!acceptDataLoss) throw new CordilleraError('BAD_REQUEST', { detail })
    const other = operators.of(`range ${rangeId}`)
    if (other !== undefined) {
      await operators.cancel(other.operatorId, 'its range is being recovered').catch(ignoreCoded)
      await operators.await(other.operatorId, OPERATOR_CONFLICT_WAIT_MS).catch(ignoreCoded)
    }
    return await operators.start({ kind: 'recover', rangeId, after, fingerprint }, BY_COMMAND).catch(rejectAsPassing)
  }

  async #isSame(task: OperatorTask, request: OperatorRequest): Promise<boolean> {
    if (task.kind !== 'change-replicas' || request.kind !== 'change-replicas') return isSame(task, request)
    return task.rangeId === request.rangeId && (await this.#deps.driver.builder.isSameChange(task, request))
  }

  #incarnationOf(nodeId: NodeId): Promise<Incarnation> {
    const { builder, active } = this.#deps.driver
    builder.assertNode(nodeId)
    return active.memberships.currentIncarnation(nodeId)
  }

  /** A single process can only be removed, as when its store is lost, or be taken back. */
  #assertApplies(kind: NodeTask['kind'], nodeId: NodeId): void {
    const { driver, members } = this.#deps
    const machine = members.machineOf(nodeId)
    if (machine === nodeId || kind === 'decommission') return
    if (kind === 'recommission' && driver.active.membershipOf(machine) === 'member') return
    throw conflict(`node ${nodeId} is a process on the machine of node ${machine}: ${kind} node ${machine} instead`)
  }

  #planNodeTask({ kind, nodeId, force }: NodeRequest, incarnation: Incarnation | undefined): NodeTask {
    const { driver } = this.#deps
    driver.builder.assertNode(nodeId)
    this.#assertApplies(kind, nodeId)
    const membership = driver.active.membershipOf(nodeId)
    const isLeaving = membership === 'decommissioning' || membership === 'decommissioned'
    if (isLeaving && (kind === 'drain' || kind === 'undrain')) {
      throw conflict(`node ${nodeId} is ${membership}: recommission it first`)
    }
    if (membership === 'draining' && kind === 'recommission') {
      throw conflict(`node ${nodeId} is draining, not decommissioned: undrain it`)
    }
    const obstacle = kind === 'drain' && membership === 'member' ? driver.active.drainObstacle(nodeId) : undefined
    if (obstacle !== undefined) throw conflict(obstacle)
    if (kind === 'decommission' && membership !== 'decommissioned') {
      const answer = driver.active.decommissionOf(nodeId)
      if (answer.verdict === 'blocked') throw this.#refusalOf(answer)
      if (force !== true) this.#assertZonesHold(nodeId)
    }
    return { kind, nodeId, ...(incarnation !== undefined && { incarnation }) }
  }

  /** A refusal is not final if it is due to a node that is down, and does not count as dead yet. */
  #refusalOf({ code, detail }: DecommissionAnswer): CordilleraError {
    const state = this.#deps.driver.active.clusterState({ hasRanges: false })
    const needsLiveNodes = code === 'too-few-live-nodes' || code === 'no-quorum'
    const mayPass = needsLiveNodes && state.nodes.some((node) => isSilent(state, node))
    return new CordilleraError(mayPass ? 'UNAVAILABLE' : 'CONFLICT', { detail: `${detail} (${code})` })
  }

  /** Repeats the quick part of the command's plan, because another may have started since. */
  #assertZonesHold(nodeId: NodeId): void {
    const { active } = this.#deps.driver
    const { blockers } = withChange(active.clusterState({ hasRanges: false }), { remove: [nodeId] })
    assertFeasible(blockers, active.newcomer())
  }
}

/** The other operator ends by itself, and the command can then succeed. */
function rejectAsPassing(error: unknown): never {
  throw hasCode(error, 'CONFLICT') ? unavailable((error as Error).message, error) : error
}

function isRangeRequest(request: OperatorRequest): request is RangeOperatorRequest {
  return 'rangeId' in request
}

function isSame(task: OperatorTask, request: OperatorRequest): boolean {
  if (isNodeTask(task) || !isRangeRequest(request)) return task.kind === request.kind
  if (task.kind !== request.kind || task.rangeId !== request.rangeId) return false
  if (task.kind === 'split' && request.kind === 'split') return request.key === undefined || request.key === task.key
  if (task.kind === 'transfer-leader' && request.kind === 'transfer-leader') return task.nodeId === request.nodeId
  return task.kind === 'merge'
}
