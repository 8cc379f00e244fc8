import type { UpgradeInfo } from '@cordillera/api'
import {
  CordilleraError,
  InvariantViolation,
  isOutOfSpace,
  type LocalProtocolVersion,
  MAKE_ROOM,
  needProtocol,
  type RangeId,
  Semaphore,
  type Version,
} from '@cordillera/base'
import { systemKey } from '@cordillera/ranges'
import { parse } from '@cordillera/rpc'
import type { PlacementClient } from '../placement-client.js'
import type { PlacementContext } from '../placement-context.js'
import { retryOnConflict } from '../tables/retry-on-conflict.js'
import type { SystemRowRefresher } from '../tables/system-row-refresher.js'
import { countClients, NodeReleaseLookup } from './node-release-lookup.js'
import { describeUpgrade, type UpgradeProgress } from './upgrade-info.js'
import {
  decideAutomatic,
  decideDivergence,
  decideFinalize,
  NO_UPGRADE,
  type NodeRelease,
  type UpgradeRow,
  upgradeRowSchema,
} from './upgrade-rules.js'

export interface UpgradeCoordinatorDeps
  extends Pick<PlacementContext, 'rpc' | 'links' | 'router' | 'members' | 'table' | 'clock' | 'logger'> {
  readonly protocol: LocalProtocolVersion
  readonly rows: SystemRowRefresher
  readonly placement: Pick<PlacementClient, 'stopObstacle'>
  /** How long the way back stays open after the last node was upgraded. Default: 24 hours. */
  readonly finalizeAfterMs: number | undefined
  /** A standalone database. It finalizes only when a feature needs it. */
  readonly isStandalone: boolean
}

const TOPIC = 'upgrade'
const KEY = systemKey(TOPIC)
const DAY_MS = 24 * 3_600_000

/**
 * Decides when the cluster moves to a later protocol. Every change is a compare-and-set on one
 * system row, so any node can make it, and a hold that was acknowledged is never overtaken.
 */
export class UpgradeCoordinator {
  readonly #deps: UpgradeCoordinatorDeps
  readonly #releases: NodeReleaseLookup
  #stored = NO_UPGRADE
  /** A divergence that is not in the row yet. */
  #unreported: RangeId | undefined
  readonly #steps = new Semaphore(1)

  constructor(deps: UpgradeCoordinatorDeps) {
    this.#deps = deps
    this.#releases = new NodeReleaseLookup(deps)
    if (!deps.isStandalone) deps.rows.watch(TOPIC, () => this.#reload())
  }

  /** The row as this node last read it. */
  get row(): UpgradeRow {
    return this.#withOwnProtocol(this.#stored)
  }

  /** Uses only what this node knows, so it works without a quorum. */
  progress(): UpgradeProgress {
    return describeUpgrade(this.row, this.#releases.nodes())
  }

  async status(): Promise<UpgradeInfo> {
    const [{ row }, running] = await Promise.all([this.#read(), this.#releases.fetchRunning()])
    const counted = this.#releases.nodes(running)
    const nodes = counted.map(async ({ isRunning, ...node }) => {
      const canStop = (await this.#deps.placement.stopObstacle(node.nodeId)) === undefined
      return { ...node, running: isRunning, canStop }
    })
    return { ...describeUpgrade(row, counted), nodes: await Promise.all(nodes), clients: countClients(running) }
  }

  /** Stops automatic finalizing until {@link finalize}. It may come before the first restart. */
  async hold(): Promise<UpgradeInfo> {
    await this.#change((row) => ({ ...row, isHeld: true }))
    return this.status()
  }

  /** Rejects with `CONFLICT` while a running node has an older release. Safe to repeat. */
  async finalize(): Promise<UpgradeInfo> {
    await this.#change(decideFinalize)
    return this.status()
  }

  /**
   * A feature calls this before it writes anything new; for a write, the router does. A standalone
   * node raises its protocol. Rejects with `UPGRADE_PENDING`, or with `DISK_FULL` or `INTERNAL` if
   * the protocol cannot be stored.
   */
  async need(needed: number, feature: string): Promise<void> {
    const { protocol, isStandalone } = this.#deps
    if (needed > protocol.release.newest) {
      const next = isStandalone ? 'the process that owns the database' : 'the cluster'
      const detail = `${feature} needs a later release than ${protocol.release.name}; upgrade ${next} first`
      throw new CordilleraError('UPGRADE_PENDING', { detail, details: { protocol: protocol.current, needed } })
    }
    if (isStandalone) await protocol.raise(needed).catch((cause) => Promise.reject(notRaised(feature, cause)))
    needProtocol(protocol.current, needed, feature)
  }

  /** Holds a running upgrade. Resolves to true if the scrub may trust the majority. */
  async onDivergence(rangeId: RangeId): Promise<boolean> {
    this.#unreported = rangeId
    try {
      const { divergedRange } = await this.#change((row, nodes) => decideDivergence(row, nodes, rangeId))
      this.#unreported = undefined
      return divergedRange === null
    } catch (error) {
      this.#deps.logger.warn('divergence-unreported', { rangeId, error: String(error) })
      return false
    }
  }

  onSecond(leadsSystemRange: boolean): void {
    const { protocol, isStandalone, logger } = this.#deps
    const isUnderWay = protocol.release.newest > protocol.current || this.#stored.plan !== null
    const isDue = this.#unreported !== undefined || (leadsSystemRange && isUnderWay)
    if (!this.#steps.isFree || isStandalone || !isDue) return
    const step = () => (this.#unreported === undefined ? this.#advance() : this.onDivergence(this.#unreported))
    this.#steps.run<unknown>(step).catch((error) => logger.debug('upgrade-not-advanced', { error: String(error) }))
  }

  /** Checks its own copy first, so that the 24 hours cost no messages. */
  async #advance(): Promise<void> {
    const { clock, finalizeAfterMs = DAY_MS } = this.#deps
    const decide = (row: UpgradeRow, nodes: readonly NodeRelease[]) =>
      decideAutomatic(row, nodes, clock.wallMs(), finalizeAfterMs)
    const { row } = this
    if (decide(row, this.#releases.nodes()) !== row) await this.#change(decide)
  }

  #change(decide: (row: UpgradeRow, nodes: readonly NodeRelease[]) => UpgradeRow): Promise<UpgradeRow> {
    const { table, rows, logger } = this.#deps
    return retryOnConflict(async () => {
      const { row, version } = await this.#read()
      const next = decide(row, this.#releases.nodes(await this.#releases.fetchRunning()))
      if (next === row) return row
      logger.info(next.protocol > row.protocol ? 'upgrade-finalizing' : 'upgrade-changing', next)
      await table.put(KEY, next, version)
      await rows.announce(TOPIC)
      return next
    })
  }

  async #reload(): Promise<void> {
    const { protocol } = this.#deps
    const { row } = await this.#read()
    this.#stored = row
    // A release that is too old stops when it meets a node that has raised its protocol.
    if (row.protocol <= protocol.release.newest) await protocol.raise(row.protocol)
  }

  async #read(): Promise<{ row: UpgradeRow; version: Version }> {
    const found = await this.#deps.table.get(KEY)
    const row = found === undefined ? NO_UPGRADE : parse(upgradeRowSchema, found.value, 'CORRUPT', 'upgrade row')
    return { row: this.#withOwnProtocol(row), version: found?.version ?? 0 }
  }

  /** A new cluster has no row, and a recovered system range may have an old one. */
  #withOwnProtocol(row: UpgradeRow): UpgradeRow {
    return { ...row, protocol: Math.max(row.protocol, this.#deps.protocol.current) }
  }
}

function notRaised(feature: string, cause: unknown): unknown {
  if (cause instanceof CordilleraError || cause instanceof InvariantViolation) return cause
  const refused = `${feature} needs newer formats, which could not be enabled; nothing was written`
  if (isOutOfSpace(cause)) return new CordilleraError('DISK_FULL', { detail: `${refused}. ${MAKE_ROOM}`, cause })
  return new CordilleraError('INTERNAL', { detail: `${refused}. ${cause}`, cause })
}
