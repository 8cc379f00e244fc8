import type { NodeId } from '@cordillera/base'
import { type Calls, defineCall, schema } from '@cordillera/rpc'
import * as v from 'valibot'
import type { Diagnostics } from '../config.js'

const TIMEOUT_MS = 3_000
const HISTORY = defineCall({ name: 'history', request: v.null(), reply: v.string(), timeoutMs: TIMEOUT_MS })
const METRICS = defineCall({
  name: 'metric-history',
  request: v.object({ names: v.nullable(v.array(v.string())), sinceMs: schema.amount }),
  reply: v.string(),
})
const PROFILE = defineCall({ name: 'profile', request: v.pipe(schema.count, v.maxValue(60_000)), reply: v.string() })

/** Reads the {@link Diagnostics} of any node, so that a debug bundle needs only one address. */
export class ClusterDiagnostics {
  readonly #calls: Calls

  constructor(calls: Calls, own: Diagnostics | undefined) {
    this.#calls = calls
    if (own === undefined) return
    calls.handle(HISTORY, () => own.history())
    calls.handle(METRICS, ({ names, sinceMs }) => own.metrics(names, sinceMs))
    calls.handle(PROFILE, (durationMs) => own.profile(durationMs))
  }

  history(node: NodeId): Promise<string> {
    return this.#calls.ask(node, HISTORY, null)
  }

  metrics(node: NodeId | undefined, names: readonly string[] | null, sinceMs: number): Promise<string> {
    return this.#calls.ask(node ?? this.#calls.self, METRICS, { names, sinceMs })
  }

  /** Allows extra time, because starting and stopping the profiler are both slow. */
  profile(node: NodeId, durationMs: number): Promise<string> {
    return this.#calls.ask(node, { ...PROFILE, timeoutMs: durationMs + 5 * TIMEOUT_MS }, durationMs)
  }
}
