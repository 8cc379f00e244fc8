import {
  CordilleraError,
  type ErrorCode,
  errorKinds,
  type RequestCounter,
  type RequestOperation,
} from '@cordillera/base'
import { type EtcdError, Status } from '@cordillera/etcd'

const OPERATIONS = new Map<string, RequestOperation>([
  ['Range', 'read'],
  ['Put', 'write'],
  ['DeleteRange', 'write'],
  ['Txn', 'write'],
])
/** The cluster is to blame for these, and the client for the others. */
const FAULTS: Partial<Record<Status, ErrorCode>> = {
  [Status.DEADLINE_EXCEEDED]: 'OUTCOME_UNKNOWN',
  [Status.RESOURCE_EXHAUSTED]: 'OVERLOADED',
  [Status.INTERNAL]: 'INTERNAL',
  [Status.UNAVAILABLE]: 'UNAVAILABLE',
}
/** If a client gives up sooner than this, that is no fault of the cluster. */
const FAIR_DEADLINE_MS_MIN = 1_000

/** Adds the etcd port's calls for keys to the node's requests. */
export class EtcdCallMeter {
  loggedAtMs = Number.NEGATIVE_INFINITY
  readonly #requests: RequestCounter

  constructor(requests: RequestCounter) {
    this.#requests = requests
  }

  record(method: string, error: EtcdError | undefined, durationMs: number): void {
    const operation = OPERATIONS.get(method)
    if (operation === undefined) return
    const hadShortDeadline = error?.code === Status.DEADLINE_EXCEEDED && durationMs < FAIR_DEADLINE_MS_MIN
    this.#requests.record('etcd', operation, error && !hadShortDeadline ? statusOf(error) : 200, durationMs)
  }
}

/** Prefers the engine's error, because gRPC has one status for an overload and a full disk. */
function statusOf({ code, cause }: EtcdError): number {
  const isTranslated = cause instanceof CordilleraError && code !== Status.INTERNAL
  return errorKinds[isTranslated ? cause.code : (FAULTS[code] ?? 'BAD_REQUEST')].status
}
