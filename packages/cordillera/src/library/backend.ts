import { type Clock, Deferred, type RequestCounter } from '@cordillera/base'
import type { ClusterClient, CordilleraNode } from '@cordillera/node'
import type { SpanAdminClient } from '@cordillera/range-operations'
import { clearInterval, PauseAwareClock, type RunningNode, type SystemClock, setInterval } from '@cordillera/runtime'
import { InFlightLimiter } from './in-flight-limiter.js'

/** A node in this process, or a client of a cluster. Several databases can share one. */
export interface Backend {
  readonly node: Pick<CordilleraNode, 'router' | 'snapshots' | 'config' | 'sync'>
  /** True if the node acknowledges writes before they are durable. */
  readonly skipsSyncs?: boolean
  /** Only a standalone node in this thread has these. */
  readonly syncReader?: CordilleraNode['syncReader'] | undefined
  readonly spans: Pick<SpanAdminClient, 'approximateBytes' | 'compact' | 'presplit' | 'resetHistory'>
  /** Only a client with a token has these. */
  readonly grants?: Pick<ClusterClient, 'checkWritable' | 'readableSpans'> | undefined
  /** Only `connect()` has this, because its databases open even if the cluster is late. */
  readonly client?: Pick<ClusterClient, 'unreached' | 'served' | 'untilTried'>
  /** Only a member of a cluster counts its own application's calls. */
  readonly requests?: RequestCounter | undefined
  readonly clock: Clock
  readonly limiter: InFlightLimiter
  /** True if there is only one node. Operations then have no deadline: it answers or it stops. */
  readonly isStandalone?: boolean
  /** True in `cordillera/simulate`, where no wait may keep the real process alive. */
  readonly isSimulated?: boolean
  /** Counts the stores with a pending call. Unlike the limiter, it leaves out aborted calls. */
  countBusy?(change: 1 | -1): void
  /** Returns the fault that stopped the backend, if any. */
  failure(): Error | undefined
  /** Resolves with that fault. Only the backends of a directory have it. */
  readonly failed?: Promise<unknown>
  /** True if the fault was a full disk or damage, and the backend will try to recover from it. */
  readonly isReopening?: boolean
  isDirectoryGone?(): boolean
  /** Looks at the directory now. Returns an error if the node can no longer rely on it. */
  checkDirectory?(): Error | undefined
  /** Idempotent. */
  stop(): Promise<void>
}

/**
 * Runs a node inside an application. Its timers do not keep the process alive; only its sockets,
 * startup, shutdown and pending operations do.
 */
export async function embedNode(
  start: (clock: SystemClock) => Promise<RunningNode>,
): Promise<Backend & Pick<RunningNode, 'node'>> {
  const uncaught = new Deferred<unknown>()
  const clock = new PauseAwareClock({ holdsProcess: false, onError: uncaught.resolve })
  const keepAlive = setInterval(() => {}, 2 ** 30)
  const {
    node,
    lossDetector,
    stop: stopNode,
  } = await start(clock).catch((error) => {
    clearInterval(keepAlive)
    throw error
  })
  keepAlive.unref()
  // An error in one of the node's timers stops the store, not the application.
  void uncaught.promise.then((error) => node.fail(error))
  let stopping: Promise<void> | undefined
  const stopOnce = (): Promise<void> => {
    stopping ??= keepingAlive(stopNode())
    return stopping
  }
  const stop = (): Promise<void> => {
    clearInterval(keepAlive)
    return stopOnce()
  }
  // A failed node frees its directory for the next owner. Its pending calls still keep the process
  // alive, because some of them get their error only after a timer.
  node.failed.then(stopOnce).catch(() => {})
  return {
    node,
    spans: node.operations.spans,
    clock,
    limiter: new InFlightLimiter({
      ...IN_FLIGHT_LIMITS,
      onBusy: () => keepAlive.ref(),
      onIdle: () => keepAlive.unref(),
    }),
    // A deleted directory may first show as a failed write.
    failure: () => (node.failure && lossDetector.isGone() ? lossDetector.goneError() : node.failure),
    failed: node.failed,
    isDirectoryGone: () => lossDetector.isGone(),
    checkDirectory: () => (lossDetector.isGone() ? lossDetector.goneError() : undefined),
    stop,
  }
}

export function keepingAlive<T>(work: Promise<T>): Promise<T> {
  const timer = setInterval(() => {}, 2 ** 30)
  return work.finally(() => clearInterval(timer))
}

/** Below the router's limits, so that a member still admits the calls on its ports. */
export const IN_FLIGHT_LIMITS = { operationsMax: 4_096, bytesMax: 48 << 20 }

/**
 * A standalone node has no other replica to turn to, and the kernel reports a dead process. Giving
 * up early would only discard every reply of a busy application or a slow disk.
 */
export const STANDALONE_TIMEOUTS = { silentMs: 60_000 }
