import { type Clock, isTransientOrUnknown, type NodeId, type Random, retry } from '@cordillera/base'
import { defineRpc, type RpcEndpoint, schema } from '@cordillera/rpc'
import * as v from 'valibot'
import type { Diagnostics } from '../config.js'

/** A little longer than for other calls, because a history can have megabytes. */
const TIMEOUT_MS = 3_000
const HISTORY = defineRpc({ name: 'history', request: v.null(), reply: v.string(), timeoutMs: TIMEOUT_MS })
const METRICS = defineRpc({
  name: 'metric-history',
  request: v.object({ names: v.nullable(v.array(v.string())), sinceMs: schema.amount }),
  reply: v.string(),
})
/** A repeated call with the same `id` gets the same profile. */
const PROFILE = defineRpc({
  name: 'profile',
  request: v.object({ id: schema.count, durationMs: v.pipe(schema.count, v.maxValue(60_000)) }),
  reply: v.string(),
})
/** Starting and stopping the profiler each pause a node, for seconds if its cores are busy. */
const PROFILE_SLACK_MS = 15_000
/** Attempts fail at once while the link is down, and it takes a new dial to come back. */
const PROFILE_RETRY_MS = 200

export interface ClusterDiagnosticsDeps {
  readonly rpc: RpcEndpoint
  readonly clock: Clock
  readonly random: Random
}

/** Reads the {@link Diagnostics} of any node, so that a debug bundle needs only one address. */
export class ClusterDiagnostics {
  readonly #deps: ClusterDiagnosticsDeps
  /** The running profile, and those whose caller may still ask again. */
  readonly #profiles = new Map<number, Promise<string>>()

  constructor(deps: ClusterDiagnosticsDeps, own: Diagnostics | undefined) {
    const { rpc } = deps
    this.#deps = deps
    if (own === undefined) return
    rpc.handle(HISTORY, () => own.history())
    rpc.handle(METRICS, ({ names, sinceMs }) => own.metrics(names, sinceMs))
    rpc.handle(PROFILE, ({ id, durationMs }) => this.#profiles.get(id) ?? this.#startProfile(own, id, durationMs))
  }

  history(node: NodeId): Promise<string> {
    return this.#deps.rpc.call(node, HISTORY, null)
  }

  metrics(node: NodeId | undefined, names: readonly string[] | null, sinceMs: number): Promise<string> {
    const { rpc } = this.#deps
    return rpc.call(node ?? rpc.self, METRICS, { names, sinceMs })
  }

  /**
   * The profiler's pauses can cost a node its links. That may be the profiled node, or this one after
   * a profile of its own. So the call is repeated until the link is back.
   */
  profile(node: NodeId, durationMs: number): Promise<string> {
    const { rpc, clock, random } = this.#deps
    const request = { id: random.below(2 ** 31), durationMs }
    const deadlineMs = clock.now() + durationMs + PROFILE_SLACK_MS
    return retry(this.#deps, { pauseMs: PROFILE_RETRY_MS, deadlineMs, on: isTransientOrUnknown }, () =>
      rpc.call(node, { ...PROFILE, timeoutMs: Math.ceil(deadlineMs - clock.now()) }, request),
    )
  }

  #startProfile(own: Diagnostics, id: number, durationMs: number): Promise<string> {
    const profile = own.profile(durationMs)
    this.#profiles.set(id, profile)
    const forgetLater = () => this.#deps.clock.after(PROFILE_SLACK_MS, () => this.#profiles.delete(id))
    profile.then(forgetLater, forgetLater)
    return profile
  }
}
