import type {
  ClusterSettings,
  ConfirmedRange,
  LostRanges,
  OperatorInfo,
  OperatorRequest,
  RangeDecision,
  RangeExplanation,
  RangeHashes,
  RecoveryOutcome,
  SettingsPatch,
} from '@cordillera/api'
import {
  CordilleraError,
  type CurrentProtocol,
  DRIVER_COMMAND_MS,
  hasCode,
  ignoreCoded,
  isInterruption,
  isoTime,
  mapLimited,
  type NodeId,
  OPERATOR_AWAIT_MS_MAX,
  Protocol,
  type RangeId,
  sleep,
  unavailable,
} from '@cordillera/base'
import { gapsBetween, SYSTEM_RANGE_ID } from '@cordillera/ranges'
import type { RpcMethod } from '@cordillera/rpc'
import { commands } from './driver/commands.js'
import { NOT_HERE } from './driver/placement-driver.js'
import { requireRightNeighbour } from './operators/operator-builder.js'
import { describeOperator } from './operators/operator-info.js'
import type { PlacementContext } from './placement-context.js'
import type { ScatterRequest } from './rules/scatter.js'
import type { SafeStopCheck } from './safe-stop-check.js'
import { changeSettings, readChosenSettings, readSettings } from './tables/cluster-settings.js'

export interface PlacementClientDeps
  extends Pick<PlacementContext, 'rpc' | 'router' | 'table' | 'operations' | 'clock'> {
  readonly safeStop: SafeStopCheck
  readonly protocol: CurrentProtocol
}

/** Well below an election timeout, so that a command finds a new driver soon. */
const PAUSE_MS = 200
/** Each assessment of a range asks every node twice. */
const POLLS_MAX = 16
/** One stuck recovery must not withhold the outcomes of the others. It continues afterwards. */
const RECOVERY_WAIT_MS = 60_000
/** The driver forgets a scatter after four seconds without a round. */
const SCATTER_PAUSE_MS_MAX = 2_000

/** The admin commands of any node. Most go to the driver, on the leader of the system range. */
export class PlacementClient {
  readonly #deps: PlacementClientDeps
  #lastList: { readonly fingerprint: string; readonly operators: readonly OperatorInfo[] } | undefined

  constructor(deps: PlacementClientDeps) {
    this.#deps = deps
  }

  async startOperator(request: OperatorRequest): Promise<OperatorInfo> {
    const { operations, protocol } = this.#deps
    // During an upgrade, the driver may run a release that ignores `rightVersion`.
    if (request.kind === 'merge' && request.rightVersion !== undefined && protocol.current < Protocol.rightVersion)
      await requireRightNeighbour(operations, await operations.finder.require(request.rangeId), request.rightVersion)
    const record = await this.call(commands.start, request)
    // A drain often deposes the driver, which may store the next command after its successor has
    // read the table. Asking for that operator makes the successor judge later commands by it.
    if (!('rangeId' in request))
      await this.call(commands.await, { operatorId: record.operatorId, timeoutMs: 0 }).catch(ignoreCoded)
    return describeOperator(record)
  }

  /** Always asks the driver, but returns the same array for as long as nothing has changed. */
  async operators(): Promise<readonly OperatorInfo[]> {
    const known = this.#lastList
    const changed = await this.call(commands.list, known?.fingerprint ?? null)
    if (changed === null) return known?.operators ?? []
    this.#lastList = { fingerprint: changed.fingerprint, operators: changed.records.map(describeOperator) }
    return this.#lastList.operators
  }

  async awaitOperator(operatorId: number, timeoutMs: number): Promise<OperatorInfo> {
    const { clock } = this.#deps
    const deadlineMs = clock.now() + timeoutMs
    for (;;) {
      const leftMs = Math.max(0, deadlineMs - clock.now())
      const operator = await this.call(commands.await, {
        operatorId,
        timeoutMs: Math.min(leftMs, OPERATOR_AWAIT_MS_MAX),
      })
      if (operator.state !== 'running' || leftMs === 0) return describeOperator(operator)
    }
  }

  /** Asks the driver for round after round. False if the scatter has not ended by the deadline. */
  async scatter(request: ScatterRequest, deadlineMs: number): Promise<boolean> {
    const { clock } = this.#deps
    for (let startMs = clock.now(); !(await this.call(commands.scatter, request)); startMs = clock.now()) {
      if (clock.now() >= deadlineMs) return false
      // A round over thousands of ranges holds up the oracle, so slow rounds come less often.
      await sleep(clock, Math.min(SCATTER_PAUSE_MS_MAX, Math.max(2 * PAUSE_MS, 10 * (clock.now() - startMs))))
    }
    return true
  }

  async cancelOperator(operatorId: number): Promise<OperatorInfo> {
    return describeOperator(await this.call(commands.cancel, operatorId))
  }

  /** The current verdict of each rule, then the range's operators, newest first. */
  async explain(rangeId: RangeId): Promise<RangeExplanation> {
    await this.#deps.operations.finder.require(rangeId)
    const [rules, all] = await Promise.all([this.call(commands.explain, rangeId), this.operators()])
    const at = isoTime(this.#deps.clock.wallMs())
    const now = rules.map(({ kind, verdict, code, detail }): RangeDecision => {
      const upperCode = code.toUpperCase().replaceAll('-', '_')
      return { at, kind, verdict: verdict === 'do' ? 'yes' : 'no', code: upperCode, detail }
    })
    const past = all
      .filter((one) => one.rangeId === rangeId)
      .map((one): RangeDecision => {
        const detail = `${one.reason}: ${one.error?.detail ?? one.step}`
        return { at: one.startedAt, kind: one.kind, verdict: 'yes', code: one.state.toUpperCase(), detail }
      })
    return { rangeId, decisions: [...now, ...past] }
  }

  /** Explains why a node, by default this one, should not stop now. Undefined if it may. */
  async stopObstacle(nodeId: NodeId = this.#deps.rpc.self): Promise<string | undefined> {
    const unavailability = await this.#deps.safeStop.unavailability()
    try {
      return (await this.call(commands.stopObstacle, { nodeId, ...unavailability })).obstacle ?? undefined
    } catch (error) {
      if (!(error instanceof CordilleraError)) throw error
      return `cannot tell whether every range would keep a majority: ${error.message}`
    }
  }

  /** Like {@link stopObstacle}, but if this node may stop, no other machine may for now. */
  takeStopPermit(): Promise<string | undefined> {
    return this.#deps.safeStop.takePermit(() => this.stopObstacle())
  }

  settings(): Promise<ClusterSettings> {
    return readSettings(this.#deps.table)
  }

  chosenSettings(): Promise<Partial<ClusterSettings>> {
    return readChosenSettings(this.#deps.table)
  }

  async setSettings(patch: SettingsPatch, expected?: Partial<ClusterSettings>): Promise<ClusterSettings> {
    const changed = await changeSettings(this.#deps.table, patch, expected)
    // The driver polls the settings. Make it read them now, so that it stops using the old ones.
    await this.call(commands.refresh, null).catch(ignoreCoded)
    return changed
  }

  /** Compares the replicas of one range, or of all ranges. */
  async hashes(rangeId: RangeId | undefined): Promise<readonly RangeHashes[]> {
    const { operations, router } = this.#deps
    if (rangeId !== undefined) return [await operations.scrubber.compare(rangeId)]
    const compared: RangeHashes[] = []
    const seen = new Set<RangeId>()
    // A split may move keys into a new range before their turn, so repeat until no range is new.
    for (;;) {
      await operations.finder.refresh()
      if (gapsBetween(router.descriptors()).length > 0) throw unavailable('no node that answers has some of the keys')
      const due = router.descriptors().filter((range) => !seen.has(range.rangeId))
      if (due.length === 0) return compared
      for (const range of due) {
        seen.add(range.rangeId)
        try {
          compared.push(await operations.scrubber.compare(range.rangeId))
        } catch (error) {
          // The range may have been merged away in the meantime.
          if (!hasCode(error, 'NOT_FOUND')) throw error
        }
      }
    }
  }

  /**
   * Recovers a range that has lost its majority. Without `acceptDataLoss`, it changes nothing and
   * rejects with a `BAD_REQUEST` that describes the possible loss.
   */
  async recoverRange(rangeId: RangeId, acceptDataLoss: boolean, fingerprint?: string): Promise<OperatorInfo> {
    if (rangeId !== SYSTEM_RANGE_ID) {
      return describeOperator(await this.call(commands.recover, { rangeId, acceptDataLoss, fingerprint }))
    }
    // Operators live in the system range, so this one is recorded only after the recovery.
    const { systemRange } = this.#deps.operations.recovery
    if (!acceptDataLoss) {
      const { detail, warning } = await systemRange.assess()
      throw new CordilleraError('BAD_REQUEST', { detail: `${detail} ${warning}` })
    }
    const version = await systemRange.recover(fingerprint)
    return describeOperator(await this.call(commands.systemRecovered, { version }))
  }

  /** Says what a recovery of each range may lose. It changes nothing, and needs no driver. */
  async assessRanges(rangeIds: readonly RangeId[]): Promise<LostRanges> {
    const { lossOfQuorum, systemRange } = this.#deps.operations.recovery
    let warning: string | undefined
    const ranges = await mapLimited(rangeIds, POLLS_MAX, async (rangeId) => {
      try {
        const found = await (rangeId === SYSTEM_RANGE_ID ? systemRange.assess() : lossOfQuorum.survivorOf(rangeId))
        warning = found.warning
        return { rangeId, fingerprint: found.fingerprint, detail: found.detail }
      } catch (error) {
        if (!(error instanceof CordilleraError)) throw error
        return { rangeId, detail: error.message, ...(isInterruption(error) && { undecided: true }) }
      }
    })
    return { ranges, gaps: gapsBetween(this.#deps.router.descriptors()).length, ...(warning && { warning }) }
  }

  /** Recovers the ranges that are still as {@link assessRanges} found them. Each may fail alone. */
  async recoverRanges(ranges: readonly ConfirmedRange[]): Promise<RecoveryOutcome[]> {
    const recover = ({ rangeId, fingerprint }: ConfirmedRange): Promise<RecoveryOutcome> =>
      this.recoverRange(rangeId, true, fingerprint)
        .then(({ operatorId }) => this.awaitOperator(operatorId, RECOVERY_WAIT_MS))
        .then(({ state, error, step }) => ({ rangeId, state, detail: error?.detail ?? step }))
        .catch((error) => {
          const detail = ignoreCoded(error) ?? error.message
          return { rangeId, state: hasCode(error, 'CONFLICT') ? 'failed' : 'unknown', detail }
        })
    // The others need the driver, and the driver needs the system range.
    const first = await Promise.all(ranges.filter(({ rangeId }) => rangeId === SYSTEM_RANGE_ID).map(recover))
    return [...first, ...(await Promise.all(ranges.filter(({ rangeId }) => rangeId !== SYSTEM_RANGE_ID).map(recover)))]
  }

  call<Request, Reply>(method: RpcMethod<Request, Reply>, request: NoInfer<Request>): Promise<Reply> {
    const { rpc, operations } = this.#deps
    let detail = 'the placement driver could not be reached in time'
    return operations.leaders.search<Reply>({
      rangeId: SYSTEM_RANGE_ID,
      timeoutMs: method.timeoutMs ?? DRIVER_COMMAND_MS,
      pauseMs: PAUSE_MS,
      callNode: (node) =>
        rpc.call(node, method, request).catch((error) => {
          if (!isRetryable(error, method)) throw error
          if (error.message !== NOT_HERE) detail = error.message
          return 'not-leader'
        }),
      timeoutDetail: () => detail,
    })
  }
}

function isRetryable(error: unknown, method: RpcMethod<unknown, unknown>): boolean {
  // Never repeat a command that may already have started an operator.
  if (hasCode(error, 'OUTCOME_UNKNOWN')) return method !== commands.start && method !== commands.recover
  return isInterruption(error)
}
