import { FULL_UTILIZATION, RESOURCES, type Resource, type Utilization } from './resources.js'

/**
 * The seconds of fullness that make a bottleneck. They outlast a start, a flush or a short upload.
 */
export const LASTING_SECONDS = 30
/** The evidence that a second with room takes away. Fullness for over a third of the time adds up. */
const RELIEF_SECONDS = 1 / 2
/**
 * How long placement remembers a load: a resource stays a bottleneck for this time, and a range
 * keeps its peak. A bottleneck must not outlast the peaks, because the parts of an overload would
 * then merge, and the same load would count as a moving hot spot when it returns.
 */
export const LOAD_MEMORY_MS = 300_000
/** A range keeps a peak for each whole minute of that time, and one for the current minute. */
export const PEAK_MINUTES = LOAD_MEMORY_MS / 60_000 + 1

/**
 * Tells a node's lasting overload from a hiccup. The rules split and move ranges for load only while
 * some node has a *bottleneck*: a resource that was full for half a minute. See decision 0017.
 */
export class BottleneckDetector {
  readonly #fullSeconds = { cpu: 0, link: 0, disk: 0 }
  readonly #untilMs = { cpu: Number.NEGATIVE_INFINITY, link: Number.NEGATIVE_INFINITY, disk: Number.NEGATIVE_INFINITY }

  at(nowMs: number): Resource[] {
    return RESOURCES.filter((resource) => nowMs < this.#untilMs[resource])
  }

  onSecond(utilization: Utilization, nowMs: number): void {
    for (const resource of RESOURCES) {
      const isFull = utilization[resource] >= FULL_UTILIZATION[resource]
      const seconds = this.#fullSeconds[resource] + (isFull ? 1 : -RELIEF_SECONDS)
      this.#fullSeconds[resource] = Math.max(0, Math.min(LASTING_SECONDS, seconds))
      if (seconds >= LASTING_SECONDS) this.#untilMs[resource] = nowMs + LOAD_MEMORY_MS
    }
  }
}
