import type { Clock, Version } from '@cordillera/base'
import { SafePoint } from '@cordillera/ranges'
import type { SystemRange, TimestampIssuer, TimestampSource, TimestampWaiter } from '@cordillera/timestamps'

/** A timestamp oracle whose replies a test can delay. */
export class ManualOracle {
  next: Version = 1
  isSilent = false
  /** While true, replies stay in flight until {@link deliver}. */
  isHolding = false
  readonly #clock: Clock
  #inFlight: (() => void)[] = []

  constructor(clock: Clock) {
    this.#clock = clock
  }

  get inFlight(): number {
    return this.#inFlight.length
  }

  take(): Version {
    return this.next++
  }

  deliver(): void {
    this.isHolding = false
    for (const arrive of this.#inFlight.splice(0)) arrive()
  }

  /** One node's client, with at most one request in flight. */
  source(): TimestampSource {
    const queued: TimestampWaiter[] = []
    let isInFlight = false
    let newestKnown: Version = 0
    const leave = (): void => {
      const claims = queued.splice(0).flatMap((waiter) => waiter.claim() ?? [])
      let first = this.next
      for (const { count } of claims) this.next += count
      const last = this.next - 1
      const arrive = (): void => {
        newestKnown = last
        for (const claim of claims) {
          claim.grant(first)
          first += claim.count
        }
        isInFlight = false
        if (queued.length > 0) ask()
      }
      if (this.isHolding) this.#inFlight.push(arrive)
      else this.#clock.defer(arrive)
    }
    const ask = (): void => {
      if (isInFlight) return
      isInFlight = true
      this.#clock.defer(leave)
    }
    const isSilent = (): boolean => this.isSilent
    return {
      get isSilent() {
        return isSilent()
      },
      get newestKnown() {
        return newestKnown
      },
      recountSnapshots: () => {},
      request: (waiter) => {
        queued.push(waiter)
        ask()
      },
    }
  }
}

/** Records leadership changes, and issues timestamps from 1000 while it leads. */
export class FakeTimestampIssuer implements TimestampIssuer {
  leadership: SystemRange | undefined
  next: Version = 1000

  advanceSafePoint(): void {}

  release(): void {}

  whenDue(send: () => void): void {
    send()
  }

  issueForWrites(count: number): Version {
    return this.issue({ count })?.first ?? 0
  }

  issue({ count }: { readonly count: number }): { first: Version; safePoint: SafePoint } | undefined {
    if (this.leadership === undefined) return undefined
    const first = this.next
    this.next += count
    return { first, safePoint: SafePoint.of(7) }
  }
}
