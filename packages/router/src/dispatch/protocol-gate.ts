import {
  type Cancellation,
  type Clock,
  CordilleraError,
  type LocalProtocolVersion,
  unavailable,
  upgradePending,
} from '@cordillera/base'
import { type ProtocolNeed, unmetNeedOf, type WriteGuard } from '@cordillera/ranges'
import { isStep, type WritePayload } from './range-batch.js'
import { routerClosed } from './refusals.js'

export interface ProtocolGateDeps {
  readonly clock: Clock
  readonly protocol: Pick<LocalProtocolVersion, 'current' | 'release'>
  /**
   * Tries to bring `protocol` up to the need. A standalone node raises it, and a client asks a node.
   * Without this function, a write that needs more is refused at once.
   */
  readonly seekProtocol?: ((need: ProtocolNeed, deadlineMs: number) => Promise<void>) | undefined
  /** True while the cluster may have a later protocol than this node, which has not reached it. */
  readonly mayLag?: (() => boolean) | undefined
}

type OnPassed = (refusal: CordilleraError | undefined) => void

interface Waiter {
  /** False while the protocol is being sought. */
  isDecided: boolean
  refusal: CordilleraError | undefined
  readonly done: OnPassed
}

/** The need of a write that only has to wait for its turn. */
const TURN: ProtocolNeed = { needed: 0, feature: 'an earlier write' }

/**
 * Keeps a write from the dispatcher until the protocol can express it. Later writes wait for it
 * meanwhile, because the library relies on the order of the writes to one key.
 */
export class ProtocolGate {
  readonly #deps: ProtocolGateDeps
  readonly #queue = new Set<Waiter>()
  /** True while the first waiting write goes on, so that it does not wait at the gate again. */
  #isPassing = false

  constructor(deps: ProtocolGateDeps) {
    this.#deps = deps
  }

  /** Returns undefined if the write may be queued now. Otherwise it must {@link wait}. */
  needOf(payload: WritePayload, guard: WriteGuard | undefined): ProtocolNeed | undefined {
    const { current, release } = this.#deps.protocol
    let need = this.#queue.size === 0 || this.#isPassing ? undefined : TURN
    for (let protocol = current; protocol < release.newest; protocol = need.needed) {
      const unmet = unmetNeedOf(protocol, isStep(payload) ? payload : undefined, guard)
      if (unmet === undefined) break
      need = unmet
    }
    return need
  }

  /** Calls `done` once. Unless it gets a refusal, it should queue the write before it returns. */
  wait(need: ProtocolNeed, deadlineMs: number, cancellation: Cancellation | undefined, done: OnPassed): void {
    const { clock, protocol, seekProtocol, mayLag } = this.#deps
    const verdict = () =>
      protocol.current >= need.needed ? undefined : upgradePending(protocol.current, need.needed, need.feature)
    const notReached = (cause?: unknown) =>
      unavailable(`${need.feature} needs newer formats, which could not be enabled in time; nothing was written`, cause)
    if (seekProtocol === undefined || cancellation?.isAborted) {
      done(seekProtocol === undefined && !mayLag?.() ? verdict() : notReached())
      return
    }
    const waiter: Waiter = {
      isDecided: need === TURN,
      refusal: undefined,
      done: (refusal) => {
        timer?.cancel()
        stopListening?.()
        done(refusal)
      },
    }
    const giveUp = (): void => {
      if (this.#queue.delete(waiter)) waiter.done(notReached())
      this.#advance()
    }
    const decide: OnPassed = (refusal) => {
      waiter.isDecided = true
      waiter.refusal = refusal
      this.#advance()
    }
    this.#queue.add(waiter)
    const timer = Number.isFinite(deadlineMs) ? clock.after(Math.max(0, deadlineMs - clock.now()), giveUp) : undefined
    const stopListening = cancellation?.onEnd(giveUp)
    if (waiter.isDecided) return
    seekProtocol(need, deadlineMs).then(
      () => decide(verdict()),
      (error) => decide(error instanceof CordilleraError ? error : notReached(error)),
    )
  }

  close(): void {
    for (const waiter of this.#queue) {
      this.#queue.delete(waiter)
      waiter.done(routerClosed())
    }
  }

  #advance(): void {
    for (const waiter of this.#queue) {
      if (!waiter.isDecided) return
      this.#queue.delete(waiter)
      this.#isPassing = waiter.refusal === undefined
      waiter.done(waiter.refusal)
      this.#isPassing = false
    }
  }
}
