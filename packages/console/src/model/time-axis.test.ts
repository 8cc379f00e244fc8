import { expect, test } from 'vitest'
import { TIME_LABEL_WIDTH, timeTicks } from './time-axis.js'

test.each([192, 250, 1_000])('an axis of %i pixels has several labels that do not overlap', (width) => {
  for (let seconds = 60; seconds <= 6 * 3_600; seconds += 14) {
    const [first, second] = timeTicks(1e9 + seconds, 1e9 + 2 * seconds, width)
    expect((width * (second! - first!)) / seconds, `${seconds} s`).toBeGreaterThanOrEqual(TIME_LABEL_WIDTH)
  }
})
