import type { Overview } from '@cordillera/api'
import { expect, test } from 'vitest'
import { eventually } from '../support/eventually.ts'
import { startCluster } from '../support/scratch.ts'
import { ConsolePage } from './console-page.ts'

const post = (body: object) => ({ method: 'POST', body: JSON.stringify(body) })

test('an action shows that it runs, does only what the page showed, and hides no failure', async () => {
  const node = (await startCluster({ nodes: 1, initialRanges: 1 })).nodes[0]!
  const tab = await ConsolePage.open(node.url)
  const { page, dialog } = tab
  const rangeOf = async (key: string): Promise<number> =>
    (await (await node.fetch(`/v1/admin/ranges?key=${key}`)).json()).ranges[0].rangeId

  await tab.visit('rebalance', /^Balanced$/)
  await page.getByLabel('Replicas of each range').fill('2')
  await tab.press('Plan')
  await tab.sees('must be an odd number')
  await page.getByLabel('Replicas of each range').fill('')
  let answerPlan = (): void => {}
  const isPlanDue = new Promise<void>((resolve) => (answerPlan = resolve))
  await page.route('**/rebalance/plan', (route) => isPlanDue.then(() => route.continue()))
  await tab.press('Plan')
  await page.locator('.plan button:disabled .spin').waitFor()
  answerPlan()
  await tab.sees(/^Planned \d+ s ago$/)
  await page.getByLabel('Nodes to add').fill('2')
  await page.getByText('Feasible').waitFor({ state: 'detached' })

  await tab.press('Split and scatter')
  await dialog.getByLabel('Keyspace').fill('ordres')
  await tab.press('Scatter', dialog)
  await tab.sees('The keyspace ordres holds no keys', dialog)
  await dialog.getByLabel('Keyspace').fill('default')
  await dialog.getByLabel('Keys, one').fill('customer/a\ncustomer/b\ncustomer/é')
  await tab.confirm('Scatter', 'The ranges are scattered')
  const [left, right] = [await rangeOf('customer/a'), await rangeOf('customer/b')]
  await tab.visit('activity?filter=split', 'asked for a scatter')
  const keys = page.locator('.operators code')
  expect((await keys.allInnerTexts()).sort()).toEqual(['a', 'b', 'é'].map((end) => `default › customer/${end}`))
  await page.getByLabel('Filter').fill(`range ${left} split`)
  await expect.poll(() => keys.allInnerTexts()).toEqual(['default › customer/a'])

  await tab.visit('ranges', '5 ranges')
  const cutBounds = page
    .locator('.bounds code')
    .evaluateAll((all) => all.map((one) => one.scrollWidth > one.clientWidth))
  expect(await cutBounds).toEqual(Array(6).fill(false))

  await tab.visit(`ranges/${left}`, 'Commit index')
  await tab.press('Merge')
  await node.json(`/v1/admin/ranges/${right}/merge?wait=true`, post({}))
  await tab.confirm('Merge', `Range ${right} is at version`)
  expect(await rangeOf('customer/b')).toBe(right)

  // Ten ranges were hot once, and the last one is now.
  const rows = ['', ...[...'abcdefghij'].map((letter) => `default\x00key-${letter}`)]
  const writesPerSec = [rows.map((_, row) => (row < 10 ? 900 + row : 0)), rows.map((_, row) => (row < 10 ? 0 : 3))]
  const readsPerSec = writesPerSec.map((column) => column.map(() => 0))
  const heat = {
    stepMs: 10_000,
    timesMs: [10_000, 20_000],
    rows,
    readsPerSec,
    writesPerSec,
    continuedRows: [],
    silent: [],
    restarted: [],
  }
  await page.route('**/v1/admin/heat', (route) => route.fulfill({ json: heat }))
  await tab.visit('heatmap', 'Hottest keys')
  const hottest = page.getByRole('region', { name: 'Table of the hottest keys' }).locator('tbody code').first()
  expect(await hottest.innerText()).toBe('key-j')
  await tab.press('Peak')
  await expect.poll(() => hottest.innerText()).toBe('key-i')

  const overview: Overview = await node.json('/v1/admin/overview')
  const gone = { ...overview.nodes[0]!, nodeId: 2, state: 'decommissioned', replicas: 0, leaders: 0 }
  const json = { ...overview, nodes: [...overview.nodes, gone] }
  await page.route('**/v1/admin/overview', (route) => route.fulfill({ json }))
  await tab.visit('nodes', 'Decommissioned')
  await tab.press('Recommission')
  await tab.sees('cordillera node recommission 2', dialog)
  tab.expectNoFaults()
})

test('a page names the true cause and the age of its data', async () => {
  const { nodes } = await startCluster({ nodes: 3, initialRanges: 1 })
  const first = nodes[0]!
  const tab = await ConsolePage.open(first.url)
  const { page, dialog } = tab

  // Placement does not leave both ranges with one leader.
  const leader = await eventually('each range has a leader of its own', async () => {
    const [ofSystem, ofData] = (await first.json('/v1/admin/overview')).ranges.leader
    return ofSystem != null && ofData != null && ofSystem !== ofData && ofSystem
  })
  await tab.visit('ranges/2', 'Commit index')
  await page.locator(`.replicas td:nth-of-type(${leader})`, { hasText: 'Follower' }).waitFor()
  await tab.press('Transfer lead')
  await dialog.getByLabel('New leader').selectOption(`${leader}`)
  await tab.confirm('Transfer', `Node ${leader} leads 2 ranges`)
  await tab.sees('Placement undid the transfer')

  await tab.visit(`nodes/${leader}`, 'Sync p99')
  await tab.press('Drain')
  await tab.confirm('Drain')
  await tab.sees(/^Drained$/)

  await tab.visit('rebalance', 'Leaders')
  await tab.sees(/^Drained$/, page.getByRole('region', { name: 'Node', exact: true }))
  await tab.press('Plan')
  await tab.sees(/^Planned /)
  await nodes[2]!.kill()
  await tab.sees('The nodes have changed since the last plan')
  await tab.sees(/is down; placement waits up to 5 min for it to return$/)
  await nodes[1]!.kill()
  await tab.sees(/Waiting for the cluster\. What you see is \d+ s old/)
  await tab.sees(/UNAVAILABLE What you see is \d+ s old/)
  await tab.visit('ranges', 'See the next step')
  await tab.expectAccessible()
  tab.expectNoFaults()
})
