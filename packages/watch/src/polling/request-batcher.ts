import { type Clock, nextTurn, Semaphore } from '@cordillera/base'

interface BatcherLimits {
  readonly callsMax: number
  readonly requestsPerCallMax: number
}

/** Combines the requests of one turn into one call. A request never joins a call that has begun. */
export class RequestBatcher<Request, Reply> {
  readonly #clock: Clock
  readonly #limits: BatcherLimits
  readonly #call: (requests: Request[]) => Promise<readonly Reply[] | undefined>
  readonly #calls: Semaphore
  /** The newest call, until it begins. */
  #open: { requests: Request[]; replies: Promise<readonly Reply[] | undefined> } | undefined

  constructor(
    clock: Clock,
    limits: BatcherLimits,
    call: (requests: Request[]) => Promise<readonly Reply[] | undefined>,
  ) {
    this.#clock = clock
    this.#limits = limits
    this.#call = call
    this.#calls = new Semaphore(limits.callsMax)
  }

  /** Resolves to undefined if the call does. */
  async add(request: Request): Promise<Reply | undefined> {
    if (this.#open === undefined || this.#open.requests.length >= this.#limits.requestsPerCallMax) {
      const requests: Request[] = []
      const replies = this.#calls.run(async () => {
        await nextTurn(this.#clock)
        if (this.#open?.requests === requests) this.#open = undefined
        return this.#call(requests)
      })
      this.#open = { requests, replies }
    }
    const index = this.#open.requests.push(request) - 1
    return (await this.#open.replies)?.[index]
  }
}
