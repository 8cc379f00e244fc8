import type { Clock } from '@cordillera/base'

/** Tracks the share of time that the process is busy, averaged over the last few seconds. */
export class UtilizationMeter {
  utilization = 0
  readonly #clock: Clock
  readonly #busyMs: () => number
  #sampledAtMs: number
  #sampledBusyMs: number

  constructor(clock: Clock, busyMs: () => number) {
    this.#clock = clock
    this.#busyMs = busyMs
    this.#sampledAtMs = clock.now()
    this.#sampledBusyMs = busyMs()
  }

  onSecond(): void {
    const [nowMs, busyMs] = [this.#clock.now(), this.#busyMs()]
    const latest = (busyMs - this.#sampledBusyMs) / Math.max(1, nowMs - this.#sampledAtMs)
    this.utilization = (this.utilization + Math.min(1, Math.max(0, latest))) / 2
    this.#sampledAtMs = nowMs
    this.#sampledBusyMs = busyMs
  }
}
