import { type Clock, type ErrorCode, errorKinds, type RequestCounter, type RequestOperation } from '@cordillera/base'
import { outcomeKind, type TransactionStep } from '@cordillera/ranges'
import {
  DEFERRED,
  type GetsRequest,
  type RangeReply,
  type ReadRequest,
  type RefusedReply,
  type ScanRequest,
  type WriteRequest,
} from '@cordillera/rpc'

type Request = GetsRequest | ReadRequest | ScanRequest | WriteRequest
type Reply = (reply: RangeReply) => void
/** The steps of a write block, by position. Plain puts and deletes have none. */
type Steps = readonly (TransactionStep | undefined)[]

const OK = 200
/** The refusals that end a call. After any other, the client sends it again. */
const FINAL_REFUSALS: Partial<Record<RefusedReply['reason'], ErrorCode>> = {
  'snapshot-expired': 'SNAPSHOT_EXPIRED',
  'disk-full': 'DISK_FULL',
  damaged: 'STATE_DAMAGED',
  unreadable: 'UNAVAILABLE',
  failed: 'INTERNAL',
  forbidden: 'PERMISSION_DENIED',
  unauthenticated: 'UNAUTHENTICATED',
  'value-too-large': 'VALUE_TOO_LARGE',
  internal: 'INTERNAL',
}
/** The error with which each outcome ends a write. After the other failures, the client retries. */
const FINAL_OUTCOMES: Record<ReturnType<typeof outcomeKind>, ErrorCode | undefined> = {
  written: undefined,
  locked: undefined,
  aborted: undefined,
  forgotten: undefined,
  expiring: undefined,
  reused: 'IDEMPOTENCY_KEY_REUSED',
  mismatch: 'VERSION_MISMATCH',
  expired: 'OUTCOME_UNKNOWN',
  'table-full': 'OVERLOADED',
  unreadable: 'STATE_DAMAGED',
  'too-late': 'LOCK_LOST',
  'not-an-integer': 'NOT_AN_INTEGER',
  'out-of-bounds': 'OUT_OF_BOUNDS',
  'too-large': 'VALUE_TOO_LARGE',
}

/**
 * Counts the calls of `connect()` clients. A call may take several messages to several nodes, so
 * only the reply that ends it counts. All calls of a message share its duration. Clients do not
 * report their own figures, because those could be forged, and would be missing in an outage.
 */
export class ClientCallMeter {
  readonly #clock: Pick<Clock, 'now'>
  readonly #requests: Pick<RequestCounter, 'record' | 'recordRetries'>

  constructor(clock: Pick<Clock, 'now'>, requests: Pick<RequestCounter, 'record' | 'recordRetries'>) {
    this.#clock = clock
    this.#requests = requests
  }

  /** Wraps the `reply` of a request that has just arrived. */
  measure(request: Request, steps: Steps, reply: Reply): Reply {
    const startMs = this.#clock.now()
    return (answer) => {
      const durationMs = this.#clock.now() - startMs
      if (answer.kind === 'values') {
        let count = 0
        for (const value of answer.values) if (value !== DEFERRED) count++
        this.#requests.record('connect', 'read', OK, durationMs, count)
      } else if (answer.kind === 'written') this.#onWritten(answer.outcomes, steps, durationMs)
      else if (answer.kind === 'scanned') this.#requests.record('connect', 'scan', OK, durationMs, 1)
      else if (answer.kind === 'refused') this.#onRefused(request, steps, answer, durationMs)
      else this.#requests.recordRetries(countCalls(request, steps))
      reply(answer)
    }
  }

  #onWritten(outcomes: readonly number[], steps: Steps, durationMs: number): void {
    let count = 0
    for (let i = 0; i < outcomes.length; i++) {
      if (outcomes[i]! > 0) count += Number(completesCall(steps[i]))
      else if (canFailCall(steps[i])) {
        const code = FINAL_OUTCOMES[outcomeKind(outcomes[i]!)]
        if (code === undefined) this.#requests.recordRetries(1)
        else this.#recordFailed('write', code, durationMs, 1)
      }
    }
    this.#requests.record('connect', 'write', OK, durationMs, count)
  }

  #onRefused(request: Request, steps: Steps, { reason, denied }: RefusedReply, durationMs: number): void {
    const code = FINAL_REFUSALS[reason]
    const calls = countCalls(request, steps)
    // The client repeats refused gets as reads, whatever the reason was.
    if (code === undefined || request.kind === 'gets') this.#requests.recordRetries(calls)
    else {
      const isFirstKeyOnly = request.kind === 'read' && ['damaged', 'unreadable', 'internal'].includes(reason)
      const failed = denied?.filter((i) => canFailCall(steps[i])).length ?? (isFirstKeyOnly ? 1 : calls)
      this.#recordFailed(request.kind, code, durationMs, failed)
    }
  }

  #recordFailed(operation: RequestOperation, code: ErrorCode, durationMs: number, count: number): void {
    this.#requests.record('connect', operation, errorKinds[code].status, durationMs, count)
  }
}

function countCalls(request: Request, steps: Steps): number {
  if (request.kind === 'write') return request.count - steps.filter((step) => !canFailCall(step)).length
  return request.kind === 'scan' ? 1 : request.keys.length
}

/** True if the command's success is that of a whole call. */
function completesCall(command: TransactionStep | undefined): boolean {
  const step = command?.step
  return step === undefined || step === 'group' || step === 'commit' || step === 'add' || step === 'touch'
}

/** A transaction over several ranges can also fail before its commit. */
function canFailCall(command: TransactionStep | undefined): boolean {
  return completesCall(command) || command?.step === 'lock' || command?.step === 'stage'
}
