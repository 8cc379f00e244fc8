import { once } from 'node:events'
import { createServer } from 'node:http'
import { request } from 'node:https'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { pipeline } from 'node:stream'
import type { Finding, OverviewNode, RebalanceStatus } from '@cordillera/api'
import { expect, test } from 'vitest'
import { manyRanges, overviewOf } from '../../packages/console/src/testing/overviews.ts'
import { nodeOf } from '../../packages/console/src/testing/rebalances.ts'
import { type NodeProcess, tlsOptions } from '../../tools/local-cluster.ts'
import { eventually } from '../support/eventually.ts'
import { command, newMachines, nodesOf } from '../support/machines.ts'
import { afterTest, startCluster } from '../support/scratch.ts'
import { ConsolePage, WAIT_MS } from './console-page.ts'

const PREFIX = '/tools/db/'

/** Serves a node with TLS under {@link PREFIX}, and logs in with no certificate of its own. */
async function startProxy({ url, certs }: NodeProcess): Promise<string> {
  const { ca } = tlsOptions(join(certs!, 'admin'))
  const proxy = createServer((req, res) => {
    if (!req.url!.startsWith(PREFIX)) return void res.writeHead(404).end()
    const path = req.url!.slice(PREFIX.length - 1)
    const sent = request(url, { method: req.method, path, headers: req.headers, ca, servername: 'localhost' })
    sent.on('response', (answer) => {
      // The browser gives up its polls when it leaves a page.
      if (res.destroyed) answer.destroy()
      else pipeline(answer, res.writeHead(answer.statusCode!, answer.headers), () => {})
    })
    req.pipe(sent).on('error', () => res.destroy())
  })
  await once(proxy.listen(0, '127.0.0.1'), 'listening')
  afterTest(() => proxy.close().closeAllConnections())
  return `http://127.0.0.1:${(proxy.address() as AddressInfo).port}${PREFIX}`
}

test('behind a proxy, a viewer logs in and sees zones, weights and processes, but no action', async () => {
  const [large, small] = (await newMachines(2, { tls: true })) as [NodeProcess, NodeProcess]
  large.start(['--init', '--initial-ranges', '4', '--processes', '2', '--locality', 'zone=a', '--weight', '2'])
  await large.waitUntilReady(60_000)
  small.start(['--join', large.peerAddress, '--locality', 'zone=b'])
  await command(large, 'user set ada --role viewer')
  const body = JSON.stringify({ action: 'create-token', user: 'ada' })
  const { token } = await large.json<{ token: string }>('/v1/admin/access', { method: 'POST', body })
  await large.fetch('/v1/kv/a', { method: 'PUT', body: 'a secret' })
  const tab = await ConsolePage.open(await startProxy(large))
  const { page } = tab
  const main = page.getByRole('main')

  await page.getByLabel('Token').fill('wrong')
  await tab.press('Log in')
  await tab.sees('does not accept the token')
  await eventually('all processes have joined', async () => (await nodesOf(large)).length === 3)
  const refused: string[] = []
  page.on('response', (answer) => [401, 403, 404].includes(answer.status()) && refused.push(answer.url()))
  await page.getByLabel('Token').fill(token)
  await tab.press('Log in')
  await tab.sees('Ranges on nodes')

  const pages = {
    ranges: 'Leader, replicas',
    'ranges/1': 'Commit index',
    'ranges/2': 'Why it stays or moves',
    heatmap: 'Heatmap',
    'nodes/1': 'History',
    'nodes/2': 'A process on the machine of node 1',
    activity: 'Finished',
    settings: 'rangeSplitBytes',
    rebalance: 'zone=b',
    '': 'Ranges on nodes',
    nodes: 'zone=b',
  }
  const actions = /Split|Merge|Move|Transfer|Drain|commission|Pause|Resume|Plan|Recover|Cancel|Reset|Log$/
  for (const [address, text] of Object.entries(pages)) {
    await tab.visit(address, text)
    expect(await main.getByRole('button', { name: actions, disabled: false }).allInnerTexts(), address).toEqual([])
    expect(await main.innerText(), address).not.toMatch(/NaN|undefined|has failed|a secret/)
  }
  expect(refused).toEqual([])

  await tab.sees('3 of 3 processes on 2 machines up')
  const machines = page.locator('.machine')
  expect(await machines.count()).toBe(2)
  for (const text of ['zone=a', 'Process 1', 'Process 2']) await tab.sees(text, machines.first())
  expect(await machines.first().locator('dt:text-is("Weight") + dd').innerText()).toBe('2')
  await tab.expectAccessible()
  await tab.visit('rebalance', 'zone=b')
  await tab.sees('Weight 2', page.locator('tbody', { hasText: 'zone=a' }).getByRole('row', { name: 'Node 2' }))

  await page.getByRole('button', { name: 'Log out' }).click()
  await page.getByLabel('Token').waitFor()
  expect(new URL(page.url()).pathname).toBe(`${PREFIX}console/`)
  tab.expectNoFaults()
})

test('among 36 processes and 6,000 ranges, the pages show a full disk and a dead process', async () => {
  const node = (await startCluster({ nodes: 1, initialRanges: 1 })).nodes[0]!
  const [real] = (await node.json('/v1/admin/overview')).nodes
  // Nine machines in three zones have four processes each. The disk of machine 5 is full.
  const nodes = Array.from({ length: 36 }, (_, i): OverviewNode => {
    const [nodeId, first] = [i + 1, i - (i % 4) + 1]
    const space =
      first === 5 ? ({ space: 'out', freeBytes: 0 } as const) : ({ space: 'ample', freeBytes: 2 ** 40 } as const)
    return {
      ...real!,
      ...{ nodeId, replicas: 500, leaders: 166, bytes: 2 ** 30, isSizePartial: false, weight: first === 1 ? 0.5 : 1 },
      ...(nodeId !== first && { machine: first }),
      locality: `region=europe-west,zone=europe-west-${'abc'[first % 3]},host=storage-${first}.internal.example`,
      disk: { condition: 'healthy', ...space },
      ...(nodeId === 11 && { state: 'down', isSilent: true, bytes: null, isSizePartial: true, disk: null }),
    }
  })
  const ranges = manyRanges(6_000, (i) => ({ leader: 1 + (i % 12), nodes: [1, 13, 25].map((id) => id + (i % 12)) }))
  const overview = overviewOf(ranges, nodes)
  const finding: Finding = {
    ...{ code: 'DISK_FULL', severity: 'critical', title: 'The disk of node 5 is full', cause: 'No space is left.' },
    ...{ next: 'free some space', nodes: [5], ranges: [], since: null },
  }
  const cluster = { ...overview.cluster, healthy: false, health: 'a disk is full', findings: [finding] }
  const status: RebalanceStatus = {
    ...(await node.json('/v1/admin/rebalance')),
    balanced: false,
    nodes: nodes.map(({ nodeId, locality, weight, disk }) => ({
      ...nodeOf(nodeId, { diskFill: disk?.space === 'out' ? 1 : 0.5 }),
      ...{ locality, weight },
    })),
    blockers: [{ code: 'disk-space', detail: 'node 5 runs out of disk space: add a node or free space' }],
  }
  const rows = ranges.slice(1, 1_025).map(({ start }) => start)
  const timesMs = Array.from({ length: 60 }, (_, i) => 10_000 * (i + 1))
  const rates = timesMs.map(() => rows.map((_, row) => (row === 700 ? 900 : row % 7)))
  const heat = {
    stepMs: 10_000,
    timesMs,
    rows,
    readsPerSec: rates,
    writesPerSec: rates,
    continuedRows: [],
    silent: [11],
    restarted: [],
  }

  const tab = await ConsolePage.open(node.url)
  const { page } = tab
  for (const [path, json] of Object.entries({ overview: { ...overview, cluster }, rebalance: status, heat }))
    await page.route(`**/v1/admin/${path}`, (route) => route.fulfill({ json }))
  const pages = {
    '': finding.title,
    ranges: '6,001 ranges',
    heatmap: '00701',
    'nodes/5': finding.title,
    rebalance: /^Blocked$/,
    nodes: '35 of 36 processes on 9 machines up',
  }
  for (const [address, text] of Object.entries(pages)) {
    await tab.visit(address, text)
    expect(await page.locator('*').count(), address).toBeLessThan(3_000)
    for (const width of [360, 1_280]) {
      await page.setViewportSize({ width, height: 800 })
      const pageWidth = () => page.evaluate(() => document.documentElement.scrollWidth)
      await expect.poll(pageWidth, { timeout: WAIT_MS, message: address }).toBe(width)
    }
  }

  const machine = (id: number) =>
    page.locator('.machine', { has: page.getByRole('heading', { name: `Node ${id}`, exact: true }) })
  expect(await machine(1).locator('dt:text-is("Data") + dd').innerText()).toBe('4 GiB')
  expect(await machine(5).locator('dt:text-is("Disk") + dd').innerText()).toMatch(/full\s+0 B free/i)
  await tab.sees('Down', machine(9).getByRole('listitem').filter({ hasText: 'Process 11' }))
  await tab.sees('Partly down', machine(9))

  // A proxy answers like this if the node dies after it has received the request.
  await page.route('**/drain*', (route) => route.fulfill({ status: 502, body: '<h1>Bad Gateway</h1>' }))
  await tab.press('Drain', machine(1))
  await tab.confirm('Drain', 'status 502; the change may have taken effect')

  await tab.visit('rebalance', 'runs out of disk space')
  expect(await page.locator('tr.zone').count()).toBe(3)
  expect(await page.locator('.diskFill[data-tone=warning]').allInnerTexts()).toEqual(Array(4).fill('100 %'))
  await tab.sees('Weight 0.5', page.getByRole('row', { name: /^Node 4 / }))
  tab.expectNoFaults()
})
