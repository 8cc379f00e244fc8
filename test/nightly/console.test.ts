import type { DemoState } from '@cordillera/api'
import { expect, test } from 'vitest'
import { ConsolePage, WAIT_MS } from '../browser/console-page.ts'
import { demoFlags, startDemo, untilConsoleListens } from '../support/demo.ts'
import { proxiedNode } from '../support/nginx.ts'

test('a tour that is skipped starts the node that it has killed', async () => {
  const flags = await demoFlags(4)
  const [demo, tab] = await Promise.all([startDemo(flags), untilConsoleListens(flags).then(ConsolePage.open)])
  tab.page.setDefaultTimeout(4 * WAIT_MS)
  await tab.sees('Step 3 of 4')
  await tab.sees(/^Down/)
  await tab.press('Skip the tour')
  await tab.sees('Try to break them')
  const { nodes, check }: DemoState = await (await fetch(`${demo.url}/demo/state`)).json()
  expect([nodes.map(({ state }) => state), check]).toEqual([Array(4).fill('running'), null])
  tab.expectNoFaults()
  expect(await demo.interrupt()).toBe(0)
})

test('an administrator logs in to the console through nginx, and splits a range', async () => {
  const { url, login } = await proxiedNode()
  const tab = await ConsolePage.open(url, { ignoreHTTPSErrors: true })
  await tab.page.getByLabel('Token').fill(login.authorization.replace('Bearer ', ''))
  await tab.press('Log in')
  await tab.sees('Ranges on nodes')
  await tab.visit('ranges/2', 'Commit index')
  await tab.press('Split')
  await tab.dialog.getByLabel('First key on the right').fill('m')
  await tab.confirm('Split')
  tab.expectNoFaults()
})
