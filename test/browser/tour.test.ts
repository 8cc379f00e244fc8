import { randomBytes } from 'node:crypto'
import type { DemoState, OperatorInfo, Overview } from '@cordillera/api'
import { expect, test } from 'vitest'
import { demoFlags, startDemo, untilConsoleListens } from '../support/demo.ts'
import { eventually } from '../support/eventually.ts'
import { ConsolePage, WAIT_MS } from './console-page.ts'

test('the tour loses no write, every action works, and an outage is explained', { timeout: 400_000 }, async () => {
  const flags = await demoFlags(4)
  // The page opens while the nodes are still starting.
  const visit = async () => ConsolePage.open(await untilConsoleListens(flags), { reducedMotion: 'no-preference' })
  const [{ url }, tab] = await Promise.all([startDemo(flags), visit()])
  const { page, dialog } = tab
  const admin = async <T>(path: string): Promise<T> => (await fetch(`${url}/v1/admin/${path}`)).json()
  const overview = () => admin<Overview>('overview')
  async function set(changes: Record<string, string | boolean>): Promise<void> {
    await tab.visit('settings', 'placementEnabled')
    for (const [name, value] of Object.entries(changes)) {
      const control = page.getByLabel(name, { exact: true })
      await (typeof value === 'boolean' ? control.setChecked(value) : control.fill(value))
    }
    await tab.press('Review')
    await tab.press('Save', dialog)
    await dialog.waitFor({ state: 'detached' })
  }

  page.setDefaultTimeout(4 * WAIT_MS)
  for (const step of [1, 2, 3]) await tab.sees(`Step ${step} of 4`)
  await tab.sees(/^Down/)
  await tab.sees(/^0 writes lost\. [\d,]{5,} acknowledged/)
  page.setDefaultTimeout(WAIT_MS)
  await tab.sees('The cluster is healthy')
  const { check, load } = (await (await fetch(`${url}/demo/state`)).json()) as DemoState
  expect([load.isRunning, check?.checkedWrites]).toEqual([false, load.acknowledgedWrites])
  await page.getByRole('img', { name: 'Latency over time' }).waitFor()
  const { nodes, ranges } = await overview()
  expect(nodes.map(({ state }) => state)).toEqual(['live', 'live', 'live', 'live'])
  expect(ranges.rangeId.length).toBeGreaterThan(12)
  await page.emulateMedia({ reducedMotion: 'reduce' })
  await tab.expectAccessible()
  await tab.visit('heatmap', 'Hottest keys')
  await tab.expectAccessible()
  await page.getByRole('img', { name: 'Heatmap' }).click()
  await tab.sees('Why it stays or moves')

  await tab.visit('nodes/4', 'Sync p99')
  for (const verb of ['Drain', 'Undrain']) {
    await tab.press(verb)
    await tab.confirm(verb)
  }

  // Placement would compete for the same ranges.
  await set({ placementEnabled: false })
  await eventually('placement is at rest', async () => {
    const { operators } = await admin<{ operators: OperatorInfo[] }>('operators')
    return operators.every(({ state }) => state !== 'running')
  })
  // Nodes learn of a setting by heartbeat, so this comes long before the steps that rely on it.
  await set({ snapshotBytesPerSecMax: '64 KiB' })
  expect(await admin('settings')).toMatchObject({ placementEnabled: false, snapshotBytesPerSecMax: 65_536 })
  const rangeId = ranges.rangeId[3]
  await tab.visit(`ranges/${rangeId}`, 'Commit index')
  await tab.sees(/^[\d,]+$/, page.getByRole('row', { name: 'Commit index' }))
  const versionShown = page.locator('dt:text("Epoch: bounds") + dd')
  const version = Number(await versionShown.innerText())
  await tab.press('Split')
  await tab.sees(`cordillera range split ${rangeId} --at-version ${version}`, dialog)
  await tab.expectAccessible()
  await fetch(`${url}/v1/admin/ranges/${rangeId}/split?wait=true&timeoutMs=30000`, { method: 'POST' })
  await tab.confirm('Split', 'CONFLICT')
  await tab.sees(`${version + 1}`, versionShown)
  await tab.press('Split')
  await tab.confirm('Split')
  await tab.sees(`${version + 2}`, versionShown)
  await tab.press('Merge')
  await tab.confirm('Merge')
  await tab.press('Transfer lead')
  await tab.confirm('Transfer')
  await tab.press('Move')
  await tab.confirm('Move')

  // These 8 MiB take two minutes to copy, so the next operators run until they are undone.
  for (let i = 0; i < 32; i++) {
    const answer = await fetch(`${url}/v1/kv/${i}?keyspace=zzz`, { method: 'PUT', body: randomBytes(256 << 10) })
    expect(answer.ok).toBe(true)
  }
  const lastRangeId = (await overview()).ranges.rangeId.at(-1)
  await tab.visit(`ranges/${lastRangeId}`, 'Commit index')
  await tab.press('Move')
  await tab.confirm('Move', /^Running$/)
  await tab.visit('activity', 'Finished')
  await tab.press('Cancel')
  await tab.confirm('Cancel operator', /^Cancelled$/)
  await tab.expectAccessible()
  await set({ placementEnabled: true })
  await tab.visit('nodes/4', 'Sync p99')
  await tab.press('Decommission')
  expect(await dialog.getByRole('button', { name: 'Decommission' }).isDisabled()).toBe(true)
  await dialog.getByRole('textbox').fill('4')
  await tab.confirm('Decommission', /^Running$/)
  await tab.press('Recommission')
  await tab.confirm('Recommission')

  await tab.visit('', 'Ranges on nodes')
  for (const nodeId of [1, 2, 3]) {
    await tab.press('Kill a node')
    await tab.press(`Kill node ${nodeId}`)
  }
  await page.reload()
  await tab.sees('SYSTEM_RANGE_DOWN')
  for (const nodeId of [1, 2, 3]) await page.getByRole('link', { name: `Node ${nodeId} Down` }).waitFor()
  await page
    .getByRole('button', { name: /^cordillera / })
    .first()
    .waitFor()
  await tab.expectAccessible()
  tab.expectNoFaults()
})
