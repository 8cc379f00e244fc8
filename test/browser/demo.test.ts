import type { DemoState, ScanAnswer } from '@cordillera/api'
import type { Locator } from 'playwright-core'
import { expect, test } from 'vitest'
import { demoFlags, startDemo } from '../support/demo.ts'
import { eventually } from '../support/eventually.ts'
import { ConsolePage } from './console-page.ts'

test('the demo shows what runs, hides no result, and can start its nodes when all are down', async () => {
  const { url, interrupt } = await startDemo([...(await demoFlags(3)), '--nodes', '1'])
  const tab = await ConsolePage.open(url)
  const { page } = tab
  const bar = page.getByRole('region', { name: 'Demo' })
  const state = async (): Promise<DemoState> => (await fetch(`${url}/demo/state`)).json()
  const admin = async (method: string, path: string, body = {}) =>
    expect((await fetch(`${url}/v1/admin/${path}`, { method, body: JSON.stringify(body) })).ok).toBe(true)

  const button = (name: string) => bar.getByRole('button', { name, exact: true })
  const hasFocus = (place: Locator) => place.evaluate((element) => element === document.activeElement)

  await button('Check writes').press('Enter')
  await tab.sees('Nothing was checked', bar)
  expect(await hasFocus(button('Check writes'))).toBe(true)
  await button('Dismiss the result').press('Enter')
  await tab.sees('Try to break them', bar)
  expect(await hasFocus(bar)).toBe(true)

  // The second click of a double click meets the button that has replaced the first.
  const idle = await state()
  const posted: string[] = []
  let json: DemoState = { ...idle, tour: { ...idle.tour, state: 'running', step: 0 } }
  await page.route('**/demo/**', (route) => {
    if (route.request().method() === 'POST') {
      posted.push(new URL(route.request().url()).pathname)
      json = idle
    }
    return route.fulfill({ json })
  })
  await tab.press('Skip the tour')
  await button('Tour').hover()
  await page.mouse.down({ clickCount: 2 })
  await page.mouse.up({ clickCount: 2 })
  await Promise.all([page.waitForResponse('**/demo/check'), tab.press('Check writes')])
  expect(posted).toEqual(['/demo/tour/stop', '/demo/check'])

  // A node that starts before its peers reports an outage, so the page waits for all.
  json = { ...idle, isStarting: true }
  await page.getByRole('status', { name: 'Loading' }).waitFor()
  await page.getByText('Ranges on nodes').waitFor({ state: 'detached' })
  await page.unrouteAll()
  await tab.sees('Ranges on nodes')

  await admin('PUT', 'settings', { placementEnabled: false })
  await tab.press('Tour')
  await tab.sees('The tour has stopped: placementEnabled is off', bar)
  await admin('PUT', 'settings', { placementEnabled: true })

  await tab.press('Load')
  await eventually('the load has written', async () => (await state()).load.acknowledgedWrites > 10)
  await tab.press('Load')
  // A command that arrived after the check would dismiss its result.
  await eventually('the load has stopped', async () => !(await state()).load.isRunning)
  await tab.press('Check writes')
  await tab.sees(/^0 writes lost\. [\d,]{2,} acknowledged/, bar)

  // The next command ends the last result, and the result of a check replaces the tour's error.
  await admin('POST', 'rebalance/pause')
  await tab.press('Tour')
  await tab.sees('The tour has stopped: rebalancing is paused', bar)
  expect(await bar.innerText()).not.toContain('lost')
  const { entries }: ScanAnswer = await (await fetch(`${url}/v1/kv?keyspace=tour&limit=2`)).json()
  await fetch(`${url}/v1/kv/${entries[0]!.key}?keyspace=tour`, { method: 'DELETE' })
  await fetch(`${url}/v1/kv/${entries[1]!.key}?keyspace=tour`, { method: 'PUT', body: 'other' })
  await tab.press('Check writes')
  const loss = page.getByRole('alert').filter({ hasText: '2 writes lost' })
  await loss.waitFor()
  expect(await bar.innerText()).not.toContain('paused')
  await tab.expectAccessible()

  const add = bar.getByRole('button', { name: 'Add a node' })
  await add.dblclick()
  await add.and(page.getByRole('button', { disabled: true })).waitFor()
  await add.and(page.getByRole('button', { disabled: false })).waitFor()
  expect((await state()).nodes.map(({ nodeId }) => nodeId)).toEqual([1, 2])

  for (const nodeId of [1, 2]) {
    await tab.press('Kill a node')
    await tab.press(`Kill node ${nodeId}`)
    await bar.getByRole('button', { name: `Start node ${nodeId}` }).waitFor()
  }
  await page.goto(url)
  await tab.sees('No node of the demo answers')
  // Lost writes outlast other commands and a reload.
  await loss.waitFor()
  await tab.expectAccessible()
  for (const nodeId of [1, 2]) await tab.press(`Start node ${nodeId}`)
  await tab.sees('Ranges on nodes')
  await tab.press('Dismiss the result')
  await loss.waitFor({ state: 'detached' })
  tab.expectNoFaults()
  expect(await interrupt()).toBe(0)
})
