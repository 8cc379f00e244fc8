import { fileURLToPath } from 'node:url'
import { expect, test } from 'vitest'
import { CHART_URL, drawChart } from './chart.mjs'
import { latestRows } from './results.mjs'

test('the chart in the guide shows the recorded results', async () => {
  const chart = drawChart([...latestRows().values()])
  expect(chart).not.toMatch(/NaN|undefined/)
  await expect(chart).toMatchFileSnapshot(fileURLToPath(CHART_URL))
})
