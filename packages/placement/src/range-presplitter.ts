import {
  CordilleraError,
  hasCode,
  ignoreCoded,
  isTransient,
  type Key,
  type Random,
  retry,
  Semaphore,
} from '@cordillera/base'
import { PRESPLIT, PRESPLIT_WAIT_MS } from '@cordillera/range-operations'
import { commands } from './driver/commands.js'
import type { FinishedSplit } from './operators/operator.js'
import { FINISHED_MAX } from './operators/operator-controller.js'
import type { PlacementClient } from './placement-client.js'
import type { PlacementContext } from './placement-context.js'
import type { ScatterRequest } from './rules/scatter.js'

export interface RangePresplitterDeps
  extends Pick<PlacementContext, 'rpc' | 'operations' | 'finder' | 'members' | 'clock'> {
  readonly placement: PlacementClient
  /** Nobody can list the operators of a standalone node. */
  readonly isStandalone: boolean
  readonly random: Random
}

/** More runs would spread the keys more evenly, but each one costs a move. */
const RUNS_PER_NODE = 3
/** A conflicting split takes only a few round trips, so the pause is short. */
const SPLIT_RETRY = { pauseMs: 50, on: (error: unknown) => isTransient(error) || hasCode(error, 'CONFLICT') }

/**
 * Splits at many keys, and has the driver scatter the ranges. The boundaries are not pinned, so an
 * abandoned load leaves no ranges behind.
 */
export class RangePresplitter {
  readonly #deps: RangePresplitterDeps
  readonly #splits = new Semaphore(32)

  constructor(deps: RangePresplitterDeps) {
    this.#deps = deps
    deps.rpc.handle(PRESPLIT, async (keys, _, login) => {
      login?.requireRole('admin', 'presplit')
      login?.audit('admin-command', { command: 'presplit' })
      await this.scatter({ keys })
    })
  }

  /** False if ranges are still moving after 30 seconds. An unfinished split is `UNAVAILABLE`. */
  async scatter(wanted: ScatterRequest): Promise<boolean> {
    const { clock, finder, members, placement } = this.#deps
    const deadlineMs = clock.now() + PRESPLIT_WAIT_MS
    const nodes = members.nodeIds().length
    // The driver must know from the start, or it would balance the new ranges with full ones.
    const run = (keys: readonly Key[]) =>
      Promise.all([nodes === 1 || placement.scatter({ ...wanted, keys }, deadlineMs), this.#splitAll(keys)])
    // Even an empty range takes a second to move. So a few runs of keys move first, and then split.
    const keys = [...new Set(wanted.keys)].sort()
    const startsRun = (_: Key, i: number) => (i * RUNS_PER_NODE * nodes) % keys.length < RUNS_PER_NODE * nodes
    const inner = keys.find((key, i) => !startsRun(key, i))
    if (inner !== undefined && (await finder.findHolder(inner))?.start !== inner) await run(keys.filter(startsRun))
    return (await run(keys))[0]
  }

  /** Splits at the sorted keys, and has the driver list those splits with its operators. */
  async #splitAll(keys: readonly Key[]): Promise<void> {
    const { placement, isStandalone } = this.#deps
    const finished: FinishedSplit[] = []
    try {
      await this.#bisect(keys, finished)
    } finally {
      // The splits stand even if the driver is away, or runs a release that lacks this call.
      if (finished.length > 0 && !isStandalone)
        await placement.call(commands.recordSplits, finished.slice(-FINISHED_MAX)).catch(ignoreCoded)
    }
  }

  /** A range takes one split at a time. After the middle key, both halves can split at once. */
  async #bisect(keys: readonly Key[], finished: FinishedSplit[]): Promise<void> {
    if (keys.length === 0) return
    const middle = keys.length >> 1
    const { clock, operations } = this.#deps
    const isStopped = () => operations.leaders.isClosed
    const plan = { ...SPLIT_RETRY, deadlineMs: clock.now() + PRESPLIT_WAIT_MS, isStopped }
    const split = await retry(this.#deps, plan, () => this.#splits.run(() => this.#split(keys[middle]!)))
    if (split !== undefined) finished.push(split)
    await Promise.all([this.#bisect(keys.slice(0, middle), finished), this.#bisect(keys.slice(middle + 1), finished)])
  }

  /** Needs no operator, because a split is one atomic step that leaves nothing to resume. */
  async #split(key: Key): Promise<FinishedSplit | undefined> {
    const startedAtMs = this.#deps.clock.wallMs()
    const { finder, splitter, rangeIds } = this.#deps.operations
    const range = await finder.findHolder(key)
    if (range === undefined) throw new CordilleraError('UNAVAILABLE', { detail: 'the range could not be found' })
    if (range.start === key) return undefined
    const goal = { rangeId: range.rangeId, version: range.epoch.version, key, rightId: await rangeIds.allocate() }
    await splitter.split(goal, 5_000)
    return { startedAtMs, endedAtMs: this.#deps.clock.wallMs(), ...goal }
  }
}
