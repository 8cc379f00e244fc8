import { CordilleraError, type Key, type NodeId, sleep, type Version } from '@cordillera/base'
import type { KeySpan } from '@cordillera/ranges'
import { defineCall } from '@cordillera/rpc'
import * as v from 'valibot'
import type { NodeContext } from './node-context.js'
import { COMPACT } from './stored-spans.js'

export type ManualCompactionDeps = Pick<NodeContext, 'calls' | 'clock' | 'replicas' | 'snapshots' | 'state'>

const COMPACT_STEP = defineCall({
  name: 'compact-step',
  request: v.object({ span: COMPACT.request, isFirst: v.boolean() }),
  reply: COMPACT.reply,
  timeoutMs: 600_000,
})

/** An open snapshot or a lost quorum can hold the safe point back for much longer. */
const SAFE_POINT_WAIT_MS = 5_000
const POLL_MS = 50

/** Compacts a store on request. Often the disk is nearly full, and data has just been deleted. */
export class ManualCompaction {
  readonly #deps: ManualCompactionDeps

  constructor(deps: ManualCompactionDeps) {
    this.#deps = deps
    deps.calls.handle(COMPACT_STEP, ({ span, isFirst }) => this.#onStep(span, isFirst))
  }

  /** Compacts the node's first range in the span. Returns the start of its next one, if any. */
  step(node: NodeId, span: KeySpan, isFirst: boolean): Promise<Key | null> {
    return this.#deps.calls.ask(node, COMPACT_STEP, { span, isFirst })
  }

  async #onStep(span: KeySpan, isFirst: boolean): Promise<Key | null> {
    const { calls, replicas, state } = this.#deps
    if (isFirst) await this.#awaitSafePoint(span)
    if (!replicas.stores.canFlush || replicas.stores.freeBytes <= state.compactionBytes) {
      throw new CordilleraError('DISK_FULL', { detail: 'a compaction could fill the disk; free some space first' })
    }
    return calls.ask(calls.self, COMPACT, span)
  }

  /** A deleted value stays on disk until the safe point has passed its deletion. */
  async #awaitSafePoint(span: KeySpan): Promise<void> {
    const { clock, snapshots, state } = this.#deps
    const deadlineMs = clock.now() + SAFE_POINT_WAIT_MS
    const now = await new Promise<Version>((resolve) => snapshots.open(0, deadlineMs, (_, at) => resolve(at)))
    if (now === 0) return
    snapshots.close(now, false)
    while (state.safePoint.lowestIn(span) < now && clock.now() < deadlineMs) await sleep(clock, POLL_MS)
  }
}
