import { CordilleraError, isInterruption } from '@cordillera/base'
import { IDEMPOTENCY_MS } from '@cordillera/ranges'
import { delay } from '@cordillera/runtime'
import type { ApiClient, ApiRequest } from './api-client.js'
import { EndpointFailover } from './endpoint-failover.js'

/** The `timeoutMs` of each attempt. The default is too short for bulk data on a busy cluster. */
export const ATTEMPT_MS = 20_000
/** A silent node loses its snapshots after a minute, so another node must take over before that. */
const SILENCE_MS = 30_000
/** How long a request is repeated. The cluster must still remember its idempotency key. */
const RETRY_MS_MAX = IDEMPOTENCY_MS / 2
/** The pause that a node asks for in `Retry-After`. */
const PAUSE_MS = 1_000
/** The statuses of a proxy that has lost its backend. */
const PROXY_FAILURES: readonly unknown[] = [502, 503, 504]

/** Repeats requests during an overload or an outage, on another node if necessary. */
export class RetryingClient {
  readonly #failover: EndpointFailover
  readonly #note: (text: string) => void
  #moving: Promise<void> | undefined

  constructor(endpoint: ApiClient, note: (text: string) => void) {
    this.#failover = new EndpointFailover(endpoint)
    this.#note = note
  }

  /** Fails at once if the endpoint does not answer, because the address is then probably wrong. */
  async open(): Promise<void> {
    await this.#failover.client.request('/livez', { silenceMs: SILENCE_MS })
    await this.#failover.learn()
  }

  /** The request must only read, or have an idempotency key. `onError` sees each failed attempt. */
  async json<T>(target: string, request: ApiRequest = {}, onError?: (error: unknown) => void): Promise<T> {
    const deadlineMs = performance.now() + RETRY_MS_MAX
    for (;;) {
      await this.#moving
      const { client } = this.#failover
      try {
        return await client.json<T>(target, { silenceMs: SILENCE_MS, ...request })
      } catch (error) {
        onError?.(error)
        if (!isTemporary(error) || performance.now() >= deadlineMs) throw error
        this.#note(`Retrying for up to ${RETRY_MS_MAX / 60_000} minutes after ${error.code}`)
        await delay(PAUSE_MS)
        if (error.retry !== 'same-node' && client === this.#failover.client) this.#moving ??= this.#moveOn()
      }
    }
  }

  async #moveOn(): Promise<void> {
    await this.#failover.moveOn()
    await this.#failover.learn()
    this.#moving = undefined
  }
}

function isTemporary(error: unknown): error is CordilleraError {
  if (!(error instanceof CordilleraError)) return false
  return isInterruption(error) || error.retry !== 'never' || PROXY_FAILURES.includes(error.details?.status)
}
