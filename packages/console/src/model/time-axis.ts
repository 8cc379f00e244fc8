/** The width of a label such as "08:51:30" with a gap, in pixels. */
export const TIME_LABEL_WIDTH = 64
/** No step is more than half again the one before, so room for three labels shows at least two. */
const STEPS_SECONDS = [
  ...[10, 15, 20, 30, 40],
  ...[1, 1.5, 2, 3, 4, 5, 7.5, 10, 15, 20, 30, 40, 60, 90, 120].map((minutes) => 60 * minutes),
]
/** More would only crowd a wide chart. */
const LABELS_MAX = 6

/** The round times, in seconds, that get a label on an axis of `width` pixels. */
export function timeTicks(first: number, last: number, width: number): number[] {
  const stepMin = (last - first) / Math.min(LABELS_MAX, width / TIME_LABEL_WIDTH)
  const step = STEPS_SECONDS.find((seconds) => seconds >= stepMin) ?? stepMin
  const ticks = []
  for (let tick = Math.ceil(first / step) * step; tick <= last; tick += step) ticks.push(tick)
  return ticks
}
