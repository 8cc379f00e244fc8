import { type Clock, CordilleraError, type Key, type Logger, type NodeId, type RangeId } from '@cordillera/base'
import type { RangeOperations } from '@cordillera/range-operations'
import type { Descriptor, Span } from '@cordillera/ranges'
import type { Replicas } from '@cordillera/replicas'
import type { IdAllocator, Router, SystemTable } from '@cordillera/router'
import type { Calls } from '@cordillera/rpc'
import { BoundaryPins } from './boundary-pins.js'
import { ClusterIndex } from './cluster-index.js'
import { type ClusterSettings, readSettings } from './cluster-settings.js'
import { DecisionPace } from './decision-pace.js'
import { HEARTBEAT, type Heartbeat, type HeartbeatAnswer } from './heartbeat-call.js'
import { Memberships } from './memberships.js'
import type { ClusterMembers } from './node-registry.js'
import { NodeTasks } from './node-tasks.js'
import { isNodeTask, OPERATOR_MS } from './operator.js'
import { OperatorPlans } from './operator-plans.js'
import { type OperatorActions, Operators } from './operators.js'
import { isInPicture, operatorOf } from './operators-in-picture.js'
import { abandonRangeTask, performRangeTask } from './range-tasks.js'
import {
  type ClusterPicture,
  defaultPlacementSettings,
  type Membership,
  type NodePicture,
  type PlacementSettings,
} from './rules/cluster-picture.js'
import { decide, explainRange } from './rules/decide.js'
import { type DecommissionAnswer, decideDecommission } from './rules/decommission.js'
import { drainObstacle } from './rules/drain-obstacle.js'
import { parseLocality } from './rules/locality.js'
import type { Decision, Explanation, Operator } from './rules/operator.js'

/**
 * What places ranges, beside the leader of the system range: about once a second it makes a picture of the cluster from what nodes
 * have told it, has `placement` decide, and begins operators. A new leader goes on with the operators that it finds, and hears
 * everything else anew; nothing of what an earlier one knew is needed for it.
 */
export interface PlacementDriverDeps {
  readonly table: SystemTable
  readonly ids: Pick<IdAllocator, 'allocate'>
  readonly calls: Calls
  readonly operations: RangeOperations
  readonly members: ClusterMembers
  readonly router: Pick<Router, 'descriptors'>
  readonly stores: Pick<Replicas['stores'], 'isHealthy'>
  /** The initial ranges of the cluster. Automatic merges keep their boundaries. */
  readonly founded: readonly Descriptor[]
  readonly clock: Clock
  readonly logger: Logger
}

interface Leadership {
  readonly operators: Operators
  readonly index: ClusterIndex
  readonly memberships: Memberships
  readonly nodeTasks: NodeTasks
  readonly sinceMs: number
  /** Since when a node has been heard, or not. */
  readonly contacts: Map<NodeId, NodePicture['contact']>
  /** Decided, and not durable yet. */
  readonly planning: Map<RangeId, Operator>
  /** As read last. */
  settings: ClusterSettings | undefined
  isLoaded: boolean
  refreshedAtMs: number
  readonly pace: DecisionPace
  /** Of settings and memberships, begun so far. */
  readings: number
  /** Since when nobody has said of some range that he leads it, nor of any new one; others were not asked for it since. */
  unledSinceMs: number | undefined
  /** Ranges that were led when this was looked at last. */
  ledCount: number
  /** Keys of which nobody knew anything when everybody was asked last. */
  unknown: readonly Span[]
}

const RETRY_MS = 500
const REFRESH_MS = 5_000
/** A node whose heartbeats fail to come for so long is not heard. */
const SILENT_MS = 6_000
/** Of what nobody has said for so long that he leads it, others are asked where it is, and again after so long. */
const SURVEY_MS = 5_000
/** The nodes of a cluster that starts have elected all leaders by then, if they can. */
const STARTING_MS = 30_000
/** What is done shows in the picture by then: with the next heartbeat of whoever leads. */
const UNSEEN_MS = 4_000
/** How long what has failed is left alone. */
const BACK_OFF_MS = 30_000

export class PlacementDriver {
  readonly plans: OperatorPlans
  readonly #pins: BoundaryPins
  readonly #initialStarts: ReadonlySet<Key>
  readonly #deps: PlacementDriverDeps
  #leadership: Leadership | undefined

  constructor(deps: PlacementDriverDeps) {
    this.#deps = deps
    this.plans = new OperatorPlans({ ...deps, membershipOf: (nodeId) => this.membershipOf(nodeId) })
    this.#pins = new BoundaryPins(deps.table)
    this.#initialStarts = new Set(deps.founded.map(({ start }) => start))
    deps.calls.handle(HEARTBEAT, (heartbeat, from) => this.onHeartbeat(from, heartbeat))
  }

  /** This node's replica of the system range leads. Replaces an earlier leadership. */
  onLeading(): void {
    this.onLeadingEnded()
    const { table, clock, operations } = this.#deps
    const index = new ClusterIndex()
    const memberships = new Memberships(table)
    const nodeTasks = new NodeTasks({
      clock,
      index,
      memberships,
      isLive: (nodeId) => this.#isLive(leadership, nodeId, clock.now()),
      tryPicture: () => this.#tryPicture(leadership),
      isCurrent: () => this.#leadership === leadership,
    })
    const actions: OperatorActions = {
      perform: (task, ms) =>
        isNodeTask(task) ? nodeTasks.perform(task, ms) : performRangeTask(operations, this.#pins, task, ms),
      abandon: (task) => (isNodeTask(task) ? nodeTasks.abandon(task) : abandonRangeTask(operations, task)),
    }
    const leadership: Leadership = {
      operators: new Operators({ ...this.#deps, actions }),
      index,
      memberships,
      nodeTasks,
      sinceMs: clock.now(),
      contacts: new Map(),
      planning: new Map(),
      settings: undefined,
      isLoaded: false,
      refreshedAtMs: Number.NEGATIVE_INFINITY,
      pace: new DecisionPace(),
      readings: 0,
      unledSinceMs: clock.now(),
      ledCount: 0,
      unknown: [],
    }
    this.#leadership = leadership
    this.#load(leadership)
  }

  onLeadingEnded(): void {
    this.#leadership?.operators.close()
    this.#leadership = undefined
  }

  /** Throws `UNAVAILABLE` where the system range is not led, or the operators have not been read yet. */
  get operators(): Operators {
    return this.#loaded().operators
  }

  #loaded(): Leadership {
    if (this.#leadership?.isLoaded !== true) throw notHere()
    return this.#leadership
  }

  /** A node has told what has changed. Throws `UNAVAILABLE` where the system range is not led. */
  onHeartbeat(nodeId: NodeId, heartbeat: Heartbeat): HeartbeatAnswer {
    const leadership = this.#leadership
    if (leadership === undefined) throw notHere()
    const resync = !leadership.index.onHeartbeat(nodeId, heartbeat, this.#deps.clock.now())
    return { resync, membership: leadership.nodeTasks.notify(nodeId), settings: leadership.settings }
  }

  /** To be called about once a second. */
  onRound(): void {
    const leadership = this.#leadership
    if (leadership?.isLoaded !== true) return
    const { clock, logger } = this.#deps
    const beganMs = clock.now()
    if (beganMs - leadership.refreshedAtMs >= REFRESH_MS) this.#refresh(leadership)
    if (!leadership.pace.isDue(beganMs, () => this.#fingerprint(leadership, beganMs))) return
    this.#survey(leadership)
    const picture = this.#tryPicture(leadership)
    if (picture === undefined) return
    const decisions = decide(picture)
    for (const decision of decisions) {
      this.#begin(leadership, decision).catch((error) => {
        logger.debug('decision-not-begun', { ...decision.operator, error: String(error) })
      })
    }
    if (decisions.length > 0 || picture.underWay.length > 0) return
    // What is due when a node has been there, or away, for long enough is not to wait.
    const isStable = picture.nodes.every(({ membership, contact }) => {
      const mayLead = contact.kind === 'up' && beganMs - contact.sinceMs >= picture.settings.leaderGraceMs
      return mayLead || membership === 'decommissioned'
    })
    leadership.pace.pause(beganMs, picture.ranges.length, isStable ? this.#fingerprint(leadership, beganMs) : undefined)
  }

  /** The same as long as there is nothing new of ranges and nodes, nor of what is wanted of them. */
  #fingerprint(leadership: Leadership, nowMs: number): string {
    const { members, stores } = this.#deps
    const seen = members.registered().map(({ nodeId }) => {
      return [
        nodeId,
        membershipIn(leadership, nodeId),
        this.#isLive(leadership, nodeId, nowMs),
        stores.isHealthy(nodeId),
      ]
    })
    return JSON.stringify([leadership.index.changes, leadership.settings, seen])
  }

  /** What every rule says of the range now. Throws `UNAVAILABLE` where nothing is known yet. */
  explain(rangeId: RangeId): Explanation[] {
    return explainRange(this.#picture(), rangeId)
  }

  /** Nodes that are none any more; empty where nobody places ranges. */
  decommissioned(): NodeId[] {
    return this.#leadership?.memberships.decommissioned() ?? []
  }

  membershipOf(nodeId: NodeId): Membership {
    if (this.#leadership === undefined) throw notHere()
    return membershipIn(this.#leadership, nodeId)
  }

  /** What keeps a node from giving its leaderships away; undefined: nothing that is known here yet. */
  drainObstacle(nodeId: NodeId): string | undefined {
    const picture = this.#leadership === undefined ? undefined : this.#tryPicture(this.#leadership)
    return picture && drainObstacle(picture, nodeId)
  }

  /** Whether a node may be emptied. Throws `UNAVAILABLE` where nothing is known yet, or not enough of a node that has just come. */
  decommissionOf(nodeId: NodeId): DecommissionAnswer {
    const answer = decideDecommission(this.#picture(), nodeId)
    const newcomer = answer.verdict === 'blocked' ? this.#newcomer() : undefined
    if (newcomer === undefined) return answer
    throw new CordilleraError('UNAVAILABLE', { detail: `node ${newcomer} has just joined: ${answer.detail}` })
  }

  /** A node that is there, and is not in the picture as such yet. */
  #newcomer(): NodeId | undefined {
    const { members, calls } = this.#deps
    const registered = new Set(members.registered().map(({ nodeId }) => nodeId))
    const isNew = (id: NodeId): boolean =>
      !registered.has(id) || this.#leadership?.index.lastHeartbeatMs(id) === undefined
    for (const nodeId of members.nodeIds()) if (calls.canReach(nodeId) && isNew(nodeId)) return nodeId
    return undefined
  }

  #picture(): ClusterPicture {
    const picture = this.#tryPicture(this.#loaded())
    if (picture === undefined) {
      throw new CordilleraError('UNAVAILABLE', { detail: 'the placement driver has not heard of every range yet' })
    }
    return picture
  }

  /** Undefined: not everything has been heard of yet, or the settings have not been read. */
  #tryPicture(leadership: Leadership): ClusterPicture | undefined {
    const { clock, members, stores } = this.#deps
    const nowMs = clock.now()
    if (leadership.settings === undefined || !this.#hasAllReports(leadership, nowMs)) return undefined
    const ranges = leadership.index.ranges().map((range, i, all) => {
      const isLive = this.#isLive(leadership, range.leader, nowMs)
      const { start } = range.descriptor
      // No merge reaches over what is unknown.
      const startIsPinned =
        this.#initialStarts.has(start) || this.#pins.has(start) || all[i - 1]?.descriptor.end !== start
      return { startIsPinned, ...range, leader: isLive ? range.leader : 0 }
    })
    const pictured = members.registered().map(({ nodeId, locality }): NodePicture => {
      const contact = this.#contact(leadership, nodeId, nowMs)
      return {
        nodeId,
        locality: parseLocality(locality) ?? [],
        membership: membershipIn(leadership, nodeId),
        contact,
        isUnhealthy: !stores.isHealthy(nodeId),
      }
    })
    const underWay = new Map(leadership.planning)
    for (const { task, state, isLast } of leadership.operators.recent(UNSEEN_MS, BACK_OFF_MS)) {
      // A range that is being recovered has no leader: nothing is decided about it, and nothing begins.
      if (isNodeTask(task) || task.kind === 'recover') continue
      // What a later one has undone never shows, and is not to be waited for.
      const isOver = state === 'done' && (!isLast || isInPicture(task, ranges))
      if (!isOver) underWay.set(task.rangeId, operatorOf(task, leadership.index))
    }
    const settings = settingsOf(leadership.settings, this.#deps.founded.length)
    return { nowMs, settings, nodes: pictured, ranges, underWay: [...underWay.values()] }
  }

  /**
   * All nodes that can be reached have told what they lead, and that is everything; or who has told nothing of a range has had his
   * time, and others were asked for it. What nobody at all knows of is not in the picture: nothing can be done about it.
   */
  #hasAllReports({ index, sinceMs, unknown }: Leadership, nowMs: number): boolean {
    const { members, calls } = this.#deps
    if (!index.isWholeBut(unknown)) return false
    if (nowMs - sinceMs >= SILENT_MS) return true
    return members
      .registered()
      .every(({ nodeId }) => !calls.canReach(nodeId) || index.lastHeartbeatMs(nodeId) !== undefined)
  }

  #survey(leadership: Leadership): void {
    const { clock, logger, operations, router } = this.#deps
    const nowMs = clock.now()
    const unled = leadership.index.unled()
    if (unled.length === 0) {
      leadership.unledSinceMs = undefined
      leadership.unknown = []
      return
    }
    const { ledCount } = leadership.index
    // Elections are under way, thousands of them where a cluster starts.
    if (ledCount > leadership.ledCount && nowMs - leadership.sinceMs < STARTING_MS) leadership.unledSinceMs = nowMs
    leadership.ledCount = ledCount
    leadership.unledSinceMs ??= nowMs
    if (nowMs - leadership.unledSinceMs < SURVEY_MS) return
    leadership.unledSinceMs = nowMs
    operations.finder.survey(unled).then(
      () => {
        leadership.index.fillGaps(router.descriptors(), clock.now())
        leadership.unknown = leadership.index.gaps()
      },
      (error) => logger.error('ranges-not-surveyed', { error: String(error) }),
    )
  }

  #isLive(leadership: Leadership, nodeId: NodeId, nowMs: number): boolean {
    const lastHeartbeatMs = leadership.index.lastHeartbeatMs(nodeId)
    return this.#deps.calls.canReach(nodeId) && lastHeartbeatMs !== undefined && nowMs - lastHeartbeatMs < SILENT_MS
  }

  #contact(leadership: Leadership, nodeId: NodeId, nowMs: number): NodePicture['contact'] {
    const kind = this.#isLive(leadership, nodeId, nowMs) ? 'up' : 'down'
    const known = leadership.contacts.get(nodeId)
    if (known?.kind === kind) return known
    // Who was there when this driver began has been there for long enough; who was not is counted from then on.
    const contact = { kind, sinceMs: known === undefined ? leadership.sinceMs : nowMs } as const
    leadership.contacts.set(nodeId, contact)
    return contact
  }

  async #begin(leadership: Leadership, { operator, code, detail }: Decision): Promise<void> {
    const { rangeId } = operator
    if (leadership.planning.has(rangeId) || leadership.operators.of(`range ${rangeId}`) !== undefined) return
    leadership.planning.set(rangeId, operator)
    try {
      const task = await this.plans.planDecided(operator)
      // It may have been switched off while that was planned.
      const isStillWanted = this.#leadership === leadership && leadership.settings?.placementEnabled === true
      if (isStillWanted) await leadership.operators.start(task, `${code}: ${detail}`, OPERATOR_MS)
    } finally {
      leadership.planning.delete(rangeId)
    }
  }

  /** Reads the settings and memberships: what is decided once it resolves goes by them. Rejects as they are read. */
  async refresh(): Promise<void> {
    const leadership = this.#loaded()
    await this.#read(leadership)
    leadership.pace.wake()
  }

  #refresh(leadership: Leadership): void {
    this.#read(leadership).catch((error) => this.#deps.logger.debug('settings-unread', { error: String(error) }))
  }

  async #read(leadership: Leadership): Promise<void> {
    const { table, clock } = this.#deps
    leadership.refreshedAtMs = clock.now()
    const reading = ++leadership.readings
    const operators = leadership.isLoaded ? leadership.operators.refresh() : undefined
    const reads = [readSettings(table), leadership.memberships.refresh(), this.#pins.refresh(), operators] as const
    const [settings] = await Promise.all(reads)
    // One that was begun earlier has older news.
    if (reading === leadership.readings) leadership.settings = settings
  }

  #load(leadership: Leadership): void {
    if (this.#leadership !== leadership) return
    const { clock, logger } = this.#deps
    leadership.operators.load().then(
      () => {
        leadership.isLoaded = true
        logger.info('placement-driver-began', { operators: leadership.operators.list().length })
      },
      (error) => {
        logger.debug('operators-unread', { error: String(error) })
        clock.after(RETRY_MS, () => this.#load(leadership))
      },
    )
  }
}

/**
 * A node counts as draining, or as leaving, from the moment that somebody is told it may: whoever asks for another one meanwhile is
 * told of both.
 */
function membershipIn({ memberships, operators }: Leadership, nodeId: NodeId): Membership {
  const membership = memberships.of(nodeId)
  const kind = operators.taskOf(`node ${nodeId}`)?.kind
  if (kind === 'drain' && membership === 'member') return 'draining'
  return kind === 'decommission' && membership !== 'decommissioned' ? 'decommissioning' : membership
}

/** What a node says that does not place ranges. */
export const NOT_HERE = 'the placement driver is not on this node, or has just started'

function notHere(): CordilleraError {
  return new CordilleraError('UNAVAILABLE', { detail: NOT_HERE })
}

function settingsOf(settings: ClusterSettings, rangesMin: number): PlacementSettings {
  const isOff = (value: number): boolean => value === 0
  const { rangeMergeBytes, rangeSplitLoadPerSec, movesPerNodeMax } = settings
  return {
    ...defaultPlacementSettings,
    placementEnabled: settings.placementEnabled,
    replicas: settings.replicas,
    rangeSplitBytes: settings.rangeSplitBytes,
    rangeMergeBytes,
    mergeCooldownMs: settings.rangeMergeCooldownMs,
    splitLoadPerSec: isOff(rangeSplitLoadPerSec) ? Number.POSITIVE_INFINITY : rangeSplitLoadPerSec,
    rangesMin,
    deadAfterMs: settings.deadNodeAfterMs,
    balanceTolerance: settings.balanceTolerance,
    movesPerNodeMax,
  }
}
