import type { RebalancePlan, RebalanceStatus } from '@cordillera/api'
import type { Clock } from '@cordillera/base'
import type { CachedRange } from '../heartbeats/reported-range-index.js'
import type { OperatorTask } from '../operators/operator.js'
import { copiedBytes } from '../rules/cluster-state.js'

/** After this long without a status, nobody knows whether work was left meanwhile. */
const UNWATCHED_MS = 120_000

/** The state of the cluster when a status is asked for. */
interface Observation {
  readonly isBalanced: boolean
  /** Moves and transfers. */
  readonly stepsLeft: number
  /** A snapshot is making progress. */
  readonly isCopying: boolean
  /** An administrator has paused rebalancing, or has switched placement off. */
  readonly isHeld: boolean
}

type ProgressReport = Pick<RebalanceStatus, 'movesDone' | 'bytesDone' | 'percentDone' | 'stalledMs'>

/** Counts the moves since the cluster was last balanced, and notices when they stall. */
export class RebalanceProgress {
  readonly #clock: Clock
  #movesDone = 0
  #bytesDone = 0
  /** The most moves and transfers that this rebalance was seen to need. */
  #steps = 0
  #percentDone = 0
  #progressAtMs = 0
  /** When the last status found work left. Undefined if it found none. */
  #unbalancedAtMs: number | undefined

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Hears of each operator that succeeds. `left` is the work that the latest status found. */
  onDone(task: OperatorTask, range: CachedRange, left: RebalancePlan | undefined): void {
    const isMove = task.kind === 'change-replicas'
    // Splits, and leaders that follow the load, must not hide that no replica moves.
    if (isMove || left === undefined || !needsMoves(left)) this.#progressAtMs = this.#clock.now()
    if (!isMove) return
    this.#movesDone++
    if (task.add !== undefined) this.#bytesDone += copiedBytes(range)
  }

  /** The first report of a balanced cluster has the final counts. They then start again. */
  report({ isBalanced, stepsLeft, isCopying, isHeld }: Observation): ProgressReport {
    const nowMs = this.#clock.now()
    const wasUnbalanced = this.#unbalancedAtMs !== undefined && nowMs - this.#unbalancedAtMs <= UNWATCHED_MS
    const mayBeStalled = wasUnbalanced && !isBalanced && !isCopying && !isHeld
    if (!mayBeStalled) this.#progressAtMs = nowMs
    this.#unbalancedAtMs = isBalanced ? undefined : nowMs

    if (!wasUnbalanced) {
      this.#steps = 0
      this.#percentDone = 0
    }
    const percentDone = isBalanced ? 100 : this.#advance(stepsLeft)
    const stalledMs = Math.round(nowMs - this.#progressAtMs)
    const report = { movesDone: this.#movesDone, bytesDone: this.#bytesDone, percentDone, stalledMs }
    if (isBalanced) {
      this.#movesDone = 0
      this.#bytesDone = 0
    }
    return report
  }

  /** Forecasts vary a little, so this keeps the highest percentage. */
  #advance(stepsLeft: number): number {
    // Only blockers are left, and they may bring more work.
    if (stepsLeft === 0) return this.#percentDone
    this.#steps = Math.max(this.#steps, this.#movesDone + stepsLeft)
    this.#percentDone = Math.max(this.#percentDone, Math.floor((100 * (this.#steps - stepsLeft)) / this.#steps))
    return this.#percentDone
  }
}

/** False if only leader transfers, splits or a scatter are left. */
function needsMoves({ moves, blockers }: RebalancePlan): boolean {
  return moves > 0 || blockers.some(({ code }) => code !== 'splitting' && code !== 'scattering')
}
