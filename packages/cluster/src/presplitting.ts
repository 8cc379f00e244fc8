import { CordilleraError, type Key, sleep } from '@cordillera/base'
import { AWAIT_SPREAD, PRESPLIT, PRESPLIT_WAIT_MS } from '@cordillera/range-operations'
import type { ClusterContext } from './cluster-context.js'
import type { PlacementClient } from './placement-client.js'

export interface PresplittingDeps extends ClusterContext {
  readonly placement: PlacementClient
}

const POLL_MS = 500
/** The driver hears of a change and reacts to it within this time. */
const REACTION_MS = 2_500

/** Handles the calls of `db.presplit()`. See decision 0007. */
export class Presplitting {
  readonly #deps: PresplittingDeps

  constructor(deps: PresplittingDeps) {
    this.#deps = deps
    deps.calls.handle(PRESPLIT, (key, _, login) => {
      login?.requireRole('admin', 'presplit')
      login?.audit('admin-command', { command: 'presplit' })
      return this.#split(key)
    })
    deps.calls.handle(AWAIT_SPREAD, (_request, _, login) => {
      login?.requireRole('admin', 'presplit')
      return this.#awaitSpread()
    })
  }

  async #split(key: Key): Promise<undefined> {
    const { finder, placement } = this.#deps
    const range = await finder.findHolder(key)
    if (range === undefined) throw new CordilleraError('UNAVAILABLE', { detail: 'the range could not be found' })
    if (range.start === key) return
    const { operatorId } = await placement.startOperator({ kind: 'split', rangeId: range.rangeId, key, mayMerge: true })
    const { state, error, step } = await placement.awaitOperator(operatorId, PRESPLIT_WAIT_MS)
    if (state !== 'done') throw new CordilleraError('UNAVAILABLE', { detail: error?.detail ?? step })
  }

  /** Waits until placement is at rest. A busy cluster never is, so this gives up silently. */
  async #awaitSpread(): Promise<undefined> {
    const { clock, members, placement } = this.#deps
    if (members.nodeIds().length === 1) return
    const deadlineMs = clock.now() + PRESPLIT_WAIT_MS
    let activeAtMs = clock.now()
    let newestId: number | undefined
    while (clock.now() < Math.min(deadlineMs, activeAtMs + REACTION_MS)) {
      const operators = await placement.operators()
      const isActive = operators[0]?.operatorId !== newestId || operators.some(({ state }) => state === 'running')
      if (isActive) activeAtMs = clock.now()
      newestId = operators[0]?.operatorId
      await sleep(clock, POLL_MS)
    }
  }
}
