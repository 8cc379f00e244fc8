import { mkdtempDisposableSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Heat, OperatorInfo, Overview } from '@cordillera/api'
import { beforeAll, expect, test } from 'vitest'
import { LocalCluster, type NodeProcess } from '../../tools/local-cluster.ts'
import { eventually } from '../support/eventually.ts'
import { ConsolePage } from './console-page.ts'

/** The tests share one cluster. Its ranges 2, 3 and 4 meet at these keys. The last tests kill nodes. */
const BOUNDS = ['café', `d${'-long'.repeat(60)}`]
let nodes: readonly NodeProcess[]
let gateway: NodeProcess

async function operate(path: string, body = {}): Promise<void> {
  const answer = await gateway.fetch(`/v1/admin/${path}?wait=true&timeoutMs=30000`, {
    method: 'POST',
    body: JSON.stringify(body),
  })
  expect(await answer.json()).toMatchObject({ operator: { state: 'done' } })
}

beforeAll(async () => {
  const directory = mkdtempDisposableSync(join(tmpdir(), 'cordillera-test-'))
  const cluster = await LocalCluster.create({ directory: directory.path, initialRanges: 1 })
  const close = () => cluster.close().then(() => directory.remove())
  nodes = cluster.nodes
  gateway = nodes[0]!
  try {
    await cluster.start()
    await gateway.fetch('/v1/admin/settings', { method: 'PUT', body: '{"placementEnabled":false}' })
    await eventually('placement is at rest', async () => {
      const { operators }: { operators: OperatorInfo[] } = await (await gateway.fetch('/v1/admin/operators')).json()
      return operators.every(({ state }) => state !== 'running')
    })
    for (const [i, key] of BOUNDS.entries()) await operate(`ranges/${2 + i}/split`, { key })
  } catch (error) {
    await close()
    throw error
  }
  return close
}, 120_000)

test('the heatmap ranks a merged range by its whole load', async () => {
  const tab = await ConsolePage.open(gateway.url)
  // The range from a to c was two ranges in the first column.
  const json: Heat = {
    stepMs: 10_000,
    timesMs: [10_000, 20_000],
    rows: ['', ...[...'abc'].map((key) => `default\x00${key}`)],
    readsPerSec: [Array(4).fill(0), Array(4).fill(0)],
    writesPerSec: [
      [0, 5, 4, 0],
      [0, 10, 10, 13],
    ],
    continuedRows: [[], [2]],
    silent: [],
    restarted: [],
  }
  await tab.page.route('**/v1/admin/heat', (route) => route.fulfill({ json }))
  await tab.visit('heatmap', 'Hottest keys')
  const table = tab.page.getByRole('region', { name: 'Table of the hottest keys' })
  expect(await table.locator('.bounds').allTextContents()).toEqual(['a→c', 'c→end', 'a→b', 'b→c'])
  expect(await table.locator('td:nth-child(3)').allTextContents()).toEqual(['20', '13', '–', '–'])
  const heatmap = tab.page.getByRole('application')
  for (const key of ['ArrowDown', 'ArrowDown']) await heatmap.press(key)
  await tab.sees('20 requests/s', heatmap)
  tab.expectNoFaults()
})

test('the search says that a range or a node does not exist, unless a key has that name', async () => {
  await gateway.fetch('/v1/kv/node%208', { method: 'PUT', body: 'value' })
  const tab = await ConsolePage.open(gateway.url)
  await tab.sees('Ranges on nodes')
  await tab.page.keyboard.press('Control+k')
  const search = async (text: string, labels: (string | RegExp)[], status: string) => {
    await tab.dialog.getByRole('combobox').fill(text)
    await expect.poll(() => tab.dialog.getByRole('status').innerText()).toBe(status)
    const shown = () => tab.dialog.getByRole('option').locator('span:first-of-type').allInnerTexts()
    await expect.poll(shown, { timeout: 30_000 }).toEqual(labels)
  }
  await search('range 999', [], 'There is no range 999.')
  await search('Node 9', [], 'There is no node 9.')
  await search('range 3', ['Range 3'], '')
  await search('node 8', ['Key node 8', 'Range 4, which holds this key'], 'There is no node 8.')
  tab.expectNoFaults()
})

test('filters find operators and events by the words that people use', async () => {
  await operate('ranges/3/transfer-leader', { node: 2 })
  const tab = await ConsolePage.open(gateway.url)
  await tab.visit('activity?filter=leader range 3', 'Finished')
  expect(await tab.page.locator('.operators li').allInnerTexts()).toEqual([
    expect.stringContaining('Transfer the lead of range 3'),
  ])

  // The node that led the system range at the time has logged the split.
  const hasSplit = async (node: NodeProcess) =>
    (await (await node.fetch('/v1/admin/history')).text()).includes('caf\xc3')
  const logger = nodes[(await Promise.all(nodes.map(hasSplit))).indexOf(true)]!
  await tab.visit(`activity?view=log&node=${await logger.nodeId()}&filter=café`, 'Loaded')
  const details = () => tab.page.locator('.log td:last-child').allInnerTexts()
  await tab.sees('key="default › café"')
  await tab.page.getByLabel('Filter').fill('range 4 café')
  await expect.poll(details).toEqual([])
  await tab.page.getByLabel('Filter').fill('range 3 café')
  await expect.poll(details).toEqual([expect.stringContaining('rightId=3')])
  tab.expectNoFaults()
})

test('a long bound leaves its short neighbour whole, and ends in an ellipsis within its cell', async () => {
  const tab = await ConsolePage.open(gateway.url)
  await tab.visit('ranges', '4 ranges')
  for (const width of [1_700, 1_280]) {
    await tab.page.setViewportSize({ width, height: 800 })
    const bounds = await tab.page
      .locator('.bounds', { hasText: /café.*long/ })
      .locator('code')
      .evaluateAll((all) =>
        all.map((one) => ({
          isCut: one.scrollWidth > one.clientWidth,
          fits: one.getBoundingClientRect().right <= one.closest('td')!.getBoundingClientRect().right,
        })),
      )
    expect(bounds).toEqual([false, true].map((isCut) => ({ isCut, fits: true })))
  }
  tab.expectNoFaults()
})

test('a cluster is not called healthy while ranges have no leader', async () => {
  const tab = await ConsolePage.open(gateway.url)
  const overview: Overview = await gateway.json('/v1/admin/overview')
  let json: Overview = { ...overview, cluster: { ...overview.cluster, healthy: true, findings: [] } }
  await tab.page.route('**/v1/admin/overview', (route) => route.fulfill({ json }))
  await tab.sees('The cluster is healthy')
  const leader = overview.ranges.leader.map(() => null)
  json = { ...json, ranges: { ...overview.ranges, leader, state: leader.map(() => 'no-leader') } }
  await tab.sees('The cluster is electing leaders')
  tab.expectNoFaults()
})

test('a transfer offers no drained node', async () => {
  await operate('ranges/2/transfer-leader', { node: 1 })
  await operate('nodes/3/drain')
  const tab = await ConsolePage.open(gateway.url)
  await tab.visit('nodes', /^Drained$/)
  await tab.visit('ranges/2', 'Commit index')
  await tab.press('Transfer lead')
  const offered = await tab.dialog.getByRole('option').allTextContents()
  await operate('nodes/3/undrain')
  expect(offered).toEqual(['Node 2'])
  tab.expectNoFaults()
})

test('a transfer names its dead node and can be cancelled, and a survivor does not look empty', async () => {
  const [victim, other] = nodes.slice(1) as [NodeProcess, NodeProcess]
  const [victimId, otherId] = [await victim.nodeId(), await other.nodeId()]
  for (const rangeId of [1, 2, 3, 4]) await operate(`ranges/${rangeId}/transfer-leader`, { node: otherId })
  await eventually('the overview has the new leaders', async () => {
    const { nodes, ranges }: Overview = await gateway.json('/v1/admin/overview')
    return ranges.leader.every((id) => id === otherId) && nodes.every(({ state }) => state === 'live')
  })
  const tab = await ConsolePage.open(gateway.url)
  const { page, dialog } = tab
  await tab.visit('ranges/2', 'Commit index')
  await tab.press('Transfer lead')
  await dialog.getByLabel('New leader').selectOption(`${victimId}`)
  await victim.kill()
  await tab.press('Transfer', dialog)
  const step = `waiting for node ${victimId}, which does not answer`
  await tab.sees(step, dialog)
  await tab.expectAccessible()
  await tab.sees(step, page.locator('main li', { has: page.locator('button', { hasText: 'Cancel' }) }))
  await tab.press('Cancel', dialog)
  await tab.confirm('Cancel operator', /^Cancelled$/)
  await other.kill()

  await tab.visit('nodes', '1 of 3 up')
  expect(await page.locator('dt:text-is("Data") + dd').allInnerTexts()).toEqual(['–', '–', '–'])
  tab.expectNoFaults()
})
