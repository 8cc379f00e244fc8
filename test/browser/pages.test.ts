import type { LostRanges, RangeInfo, RebalanceStatus } from '@cordillera/api'
import { connect } from 'cordillera'
import { expect, test } from 'vitest'
import { manyRanges, overviewOf } from '../../packages/console/src/testing/overviews.ts'
import { copyOf, nodeOf } from '../../packages/console/src/testing/rebalances.ts'
import { afterTest, startCluster } from '../support/scratch.ts'
import { ConsolePage, WAIT_MS } from './console-page.ts'

const IMAGE = '<img src=x onerror=alert(1)>'
const SCRIPT = `${IMAGE}<script>alert(2)</script>`
const encoded = (key: string): string => Buffer.from(key).toString('base64url')

async function startNode(options: { tls?: boolean } = {}) {
  const [node] = (await startCluster({ nodes: 1, initialRanges: 4, ...options })).nodes
  return node!
}

test('every page is accessible in both themes and fits a phone, and a dead node shows', async () => {
  const node = await startNode()
  const tab = await ConsolePage.open(node.url)
  const { page } = tab
  const pages = {
    '': 'Ranges on nodes',
    ranges: 'Healthy',
    'ranges/2': 'Commit index',
    nodes: 'Sync p99',
    'activity?view=log': 'Details',
    settings: 'rangeSplitBytes',
    'nodes/1': 'Mean latency',
  }
  for (const [address, text] of Object.entries(pages)) {
    await tab.visit(address, text)
    await tab.expectAccessible()
  }
  await page.setViewportSize({ width: 360, height: 740 })
  for (const [address, text] of Object.entries({ ...pages, keys: 'Choose a key' })) {
    await tab.visit(address, text)
    expect(await page.evaluate(() => document.documentElement.scrollWidth), address).toBe(360)
  }

  await tab.visit('ranges', 'Healthy')
  for (const name of ['State', 'Load']) {
    const { x, width } = (await page.getByRole('columnheader', { name }).boundingBox())!
    expect(x + width, name).toBeLessThan(360)
  }

  await page.keyboard.press('Control+k')
  await page.keyboard.type('range 3')
  await tab.expectAccessible()
  await page.keyboard.press('Enter')
  await page.getByRole('heading', { name: 'Range 3' }).waitFor()
  await tab.visit('', 'Ranges on nodes')
  for (const key of ['ArrowRight', 'Enter']) await page.getByRole('application').press(key)
  await page.getByRole('heading', { name: 'Range 1' }).waitFor()

  await node.kill()
  await tab.sees(/What you see is \d+ s old/)
  await tab.sees('Commit index')
  tab.expectNoFaults()
})

test('keys and values stay text, and an edit keeps the expiry and overwrites nothing newer', async () => {
  const node = await startNode()
  const key = `a/../${IMAGE}`
  const path = `/v1/kv/${encoded(key)}?encoding=base64url`
  await node.fetch(`${path}&ttlMs=3600000`, { method: 'PUT', body: SCRIPT })
  await node.fetch('/v1/kv/script.js', { method: 'PUT', body: 'alert(3)' })
  const expiresAt = (await node.fetch(path)).headers.get('expires-at')
  const tab = await ConsolePage.open(node.url)
  const { page, dialog } = tab
  const value = page.getByRole('region', { name: 'Content' })

  await tab.visit('keys', 'Choose a key')
  await tab.press('a/')
  await tab.press(IMAGE)
  await tab.sees(SCRIPT, value)
  await tab.expectAccessible()
  await tab.press('Edit')
  await node.fetch(`${path}&expiresAt=${expiresAt}`, { method: 'PUT', body: 'newer' })
  await dialog.getByRole('textbox', { name: 'Value' }).fill('mine')
  await tab.expectAccessible()
  await tab.confirm('Save', 'VERSION_MISMATCH')
  await tab.press('Discard the draft')
  await tab.sees('newer', value)
  await tab.press('Edit')
  await dialog.getByRole('textbox', { name: 'Value' }).fill('{"mine":1}')
  await tab.press('Save', dialog)
  await tab.sees('"mine":', value)
  const saved = await node.fetch(path)
  expect([await saved.text(), saved.headers.get('expires-at')]).toEqual(['{"mine":1}', expiresAt])
  await tab.press('Delete')
  await tab.press('Delete', dialog)
  await tab.sees('This key does not exist')

  await tab.press('New key')
  await dialog.getByRole('textbox', { name: 'Key' }).fill('script.js')
  await tab.press('Save', dialog)
  await tab.sees('VERSION_MISMATCH', dialog)
  await dialog.getByRole('textbox', { name: 'Key' }).fill('b\\xf')
  await tab.sees('must begin an escape', dialog)
  expect(await dialog.getByRole('button', { name: 'Save' }).isDisabled()).toBe(true)
  await dialog.getByRole('textbox', { name: 'Key' }).fill('b\\xff')
  await tab.press('Save', dialog)
  await tab.sees('The value is empty')
  expect((await node.fetch('/v1/kv/62ff?encoding=hex')).status).toBe(200)
  await tab.press('Live')
  await node.fetch('/v1/kv/arrival', { method: 'PUT', body: '' })
  await tab.sees('arrival')
  const db = connect(node.peerAddress)
  await db.put('!orders!\x02ada\x00', { city: 'York' }, { valueEncoding: 'msgpack' })
  await db.put('', 'value of the empty key').finally(() => db.close())
  await tab.press('Tuples')
  await tab.press('!orders!')
  await tab.press('["ada"]')
  await tab.sees('"city": "York"', value)
  await tab.press('Hex')
  await tab.sees('81 a4 63', value)
  await tab.expectAccessible()
  await tab.press('The empty key')
  await tab.sees('value of the empty key', value)
  tab.expectNoFaults()

  // Even injected markup could not run a stored value.
  const violated = await page.evaluate(() => {
    document.body.append(Object.assign(document.createElement('script'), { src: '/v1/kv/script.js' }))
    return new Promise((resolve) => addEventListener('securitypolicyviolation', (event) => resolve(event.blockedURI)))
  })
  expect(violated).toContain('/v1/kv/script.js')
})

test('each field for a key reads a tuple when asked to, and text otherwise', async () => {
  const node = await startNode()
  const db = connect(node.peerAddress)
  afterTest(() => db.close())
  const usage = db.sublevel<(string | number)[], string>('t', { keyEncoding: 'tuple' })
  await usage.put(['acme\0x', 1], 'of another tenant')
  await db.put('!t! ["acme"]', 'of a text key')
  const tab = await ConsolePage.open(node.url)
  const { page, dialog } = tab
  const asTuple = (within = dialog) => within.getByRole('checkbox', { name: 'Read as a tuple' }).check()
  const main = page.getByRole('main')
  const rangeOf = async (tuple: string): Promise<RangeInfo> =>
    (await (await node.fetch(`/v1/admin/ranges?encoding=tuple&key=${encodeURIComponent(tuple)}`)).json()).ranges[0]

  await tab.visit('keys', 'Choose a key')
  await tab.press('New key')
  await asTuple()
  await dialog.getByRole('textbox', { name: 'Key' }).fill('t ["acme", 17]')
  await tab.sees('as a JSON array', dialog)
  expect(await dialog.getByRole('button', { name: 'Save' }).isDisabled()).toBe(true)
  await dialog.getByRole('textbox', { name: 'Key' }).fill('!t! ["acme", 17]')
  await dialog.getByRole('textbox', { name: 'Value' }).fill('typed')
  await tab.press('Save', dialog)
  await tab.sees('typed', page.getByRole('region', { name: 'Content' }))
  expect(await usage.get(['acme', 17])).toBe('typed')

  const filter = page.getByRole('searchbox', { name: 'Prefix' })
  const listed = () => page.locator('.tree code').allTextContents()
  await filter.fill('!t! ["acme"]')
  await expect.poll(listed, { timeout: WAIT_MS }).toEqual(['!t! ["acme"]'])
  await asTuple(main)
  await expect.poll(listed, { timeout: WAIT_MS }).toEqual(['!t! ["acme",17]'])
  await page.reload()
  expect(await filter.inputValue()).toBe('!t! ["acme"]')
  await tab.expectAccessible()

  await tab.visit(`ranges/${(await rangeOf('!t! ["acme"]')).rangeId}`, 'Commit index')
  await tab.press('Split')
  await dialog.getByLabel('First key on the right').fill('!t! ["acme"]')
  await asTuple()
  await tab.confirm('Split')
  expect((await rangeOf('!t! ["acme", 17]')).start).toBe('!t!\x02acme\0')

  await tab.visit('rebalance', 'Leaders')
  await tab.press('Split and scatter')
  await dialog.getByLabel('Keys, one on each line').fill('!t! ["b"]\n!t! ["c"]')
  await asTuple()
  await tab.confirm('Scatter', 'The ranges are scattered')
  const { rangeId, start, end } = await rangeOf('!t! ["b", 1]')
  expect([start, end]).toEqual(['!t!\x02b\0', '!t!\x02c\0'])

  await tab.visit('ranges', 'Healthy')
  await page.getByRole('searchbox', { name: 'Key' }).fill('!t! ["b", 1]')
  await asTuple(main)
  await main.locator(`a[href="#/ranges/${rangeId}"]`).first().waitFor()
  await tab.sees(/^1 of \d+ ranges/)

  await page.keyboard.press('Control+k')
  await page.keyboard.type('!t! ["acme",17]')
  await dialog.getByText('Tuple !t! ["acme",17]').click()
  await tab.sees('typed', page.getByRole('region', { name: 'Content' }))
  tab.expectNoFaults()
})

test('each user sees only what the roles allow, and a revoked token leads back to the login', async () => {
  const node = await startNode({ tls: true })
  const access = async (command: object) =>
    (await node.fetch('/v1/admin/access', { method: 'POST', body: JSON.stringify(command) })).json()
  await access({ action: 'grant', role: 'eu', access: 'read', prefix: 'eu/' })
  for (const key of ['eu/1', 'us/1']) await node.fetch(`/v1/kv/${key}`, { method: 'PUT', body: `secret of ${key}` })
  const tab = await ConsolePage.open(node.url, { ignoreHTTPSErrors: true })
  const { page } = tab
  async function logIn(user: string, role: string): Promise<void> {
    await access({ action: 'set-user', user, roles: [role] })
    await page.getByLabel('Token').fill((await access({ action: 'create-token', user })).token)
    await tab.press('Log in')
    await page.getByRole('navigation', { name: 'Pages' }).waitFor()
  }
  const buttons = () =>
    page
      .getByRole('main')
      .getByRole('button', { name: /Split|Merge|Move|Transfer|Drain|Decommission|Pause|Plan|Edit|Delete|New key|Log$/ })
      .count()

  await logIn('ada', 'viewer')
  for (const [address, text] of Object.entries({
    'ranges/2': 'Commit index',
    nodes: 'Sync p99',
    rebalance: 'Leaders',
    'activity?view=log': 'Finished',
  })) {
    await tab.visit(address, text)
    expect(await buttons(), address).toBe(0)
  }
  await tab.visit('ranges?key=a%5C0', 'must begin an escape')
  await tab.visit('settings', 'rangeSplitBytes')
  expect(await page.locator('main input:enabled').count()).toBe(0)
  await tab.visit(`keys?key=${encoded('eu/1')}`, 'You may not read any keys')
  await access({ action: 'revoke-tokens', user: 'ada' })
  await tab.sees('does not accept the token')
  expect(await page.getByLabel('Token').and(page.locator(':focus')).count()).toBe(1)
  await tab.expectAccessible()

  await logIn('bob', 'eu')
  await tab.sees('secret of eu/1')
  expect(await buttons()).toBe(0)
  expect(await page.getByRole('navigation', { name: 'Pages' }).getByRole('link').allInnerTexts()).toEqual(['Keys'])
  await tab.visit(`keys?key=${encoded('us/1')}`, 'PERMISSION_DENIED')

  await access({ action: 'grant', role: 'eu', access: 'read', keyspace: 't', prefix: '\x02ada\0', wholeParts: true })
  for (const key of ['%02ada%00%02ink%00', '%02ada%00%02pen%00'])
    await node.fetch(`/v1/kv/${key}?keyspace=t`, { method: 'PUT', body: 'v' })
  await page.reload()
  await tab.visit(`keys?keyspace=t&tuples=true&live=true&prefix=${encoded('\x02ada\0')}`, '["ada","ink"]')
  await tab.press('Tuples')
  await tab.sees('\\x02ada\\x00\\x02pen\\x00')
  await page.getByRole('searchbox', { name: 'Prefix' }).fill('ada\\0')
  await tab.sees('must begin an escape')

  // The search and the editor offer only what the grants cover.
  await access({ action: 'grant', role: 'eu', access: 'write', keyspace: 'notes', prefix: 'eu/' })
  await page.reload()
  await tab.press('New key')
  expect(await tab.dialog.getByRole('option').allTextContents()).toEqual(['notes'])
  await tab.press('Close', tab.dialog)
  await page.keyboard.press('Control+k')
  await tab.dialog.getByRole('combobox').fill('us/1')
  await tab.sees('No key in 3 keyspaces', tab.dialog)
  await tab.dialog.getByRole('combobox').fill('e')
  await tab.sees('Keys that begin with e', tab.dialog)
  expect(await tab.dialog.locator('.notice').count()).toBe(0)
  tab.expectNoFaults()
})

test('the keyboard zooms the heatmap, the address keeps the zoom, and charts fetch only new samples', async () => {
  const node = await startNode()
  const tab = await ConsolePage.open(node.url)
  const { page } = tab
  const timesMs = [1, 2, 3, 4].map((step) => step * 10_000)
  const rows = ['', ...[...'abcdefg'].map((letter) => `default\x00key-${letter}`)]
  const rates = timesMs.map((_, column) => rows.map((_, row) => 10 * row + column))
  const idle = rates.map((column) => column.map(() => 0))
  const json = {
    stepMs: 10_000,
    timesMs,
    rows,
    readsPerSec: rates,
    writesPerSec: idle,
    continuedRows: [],
    silent: [],
    restarted: [],
  }
  await page.route('**/v1/admin/heat', (route) => route.fulfill({ json }))
  const heatmap = page.getByRole('application')
  const rowLabels = page.locator('.heat-keys code')
  const shownRows = () => rowLabels.allTextContents()

  await tab.visit('heatmap', 'Hottest keys')
  for (const key of ['ArrowDown', 'ArrowDown', 'ArrowLeft', '+']) await heatmap.press(key)
  await tab.sees('12 requests/s', heatmap)
  await expect.poll(shownRows).toEqual(['', 'key-a', 'key-b', 'key-c'])
  expect(page.url()).toContain('from=20000&to=40000')
  await tab.expectAccessible()
  await page.reload()
  await tab.sees('Hottest keys')
  expect(await shownRows()).toEqual(['', 'key-a', 'key-b', 'key-c'])
  await heatmap.press('-')
  await expect.poll(shownRows).toHaveLength(rows.length)
  expect(new URL(page.url()).hash).toBe('#/heatmap')
  await page.getByRole('img', { name: 'Heatmap' }).click()
  await tab.sees('Commit index')

  const series = Object.entries({ cpu: 0.95, link: 0.1, disk: 0.2 }).map(([resource, fraction]) => ({
    name: `cordillera_utilization_ratio{resource="${resource}"}`,
    values: timesMs.map(() => fraction),
  }))
  await page.route('**/v1/admin/metrics?*', (route) => route.fulfill({ json: { timesMs, series } }))
  await tab.visit('nodes/1', 'Mean latency')
  for (const legend of ['CPU 95 %', 'Link 10 %', 'Disk 20 %']) await tab.sees(legend)
  const update = page.waitForRequest(/metrics\?.*sinceMs=39999/)
  await tab.visit('heatmap', 'Hottest keys')
  await tab.visit('nodes/1', 'Mean latency')
  await update
  await tab.visit('heatmap', 'Hottest keys')
  await page.setViewportSize({ width: 390, height: 740 })
  expect((await page.getByText('Drag to zoom').boundingBox())!.width).toBeGreaterThan(250)
  await heatmap.press('Enter')
  await page.getByRole('heading', { name: 'Range 1' }).waitFor()
  tab.expectNoFaults()
})

test('the activity has pages and a filter, and the address keeps both', async () => {
  const tab = await ConsolePage.open((await startNode()).url)
  const { page } = tab
  const startedAt = new Date().toISOString()
  const common = { state: 'done', reason: 'asked for', startedAt, endedAt: startedAt }
  const operators = Array.from({ length: 200 }, (_, i) => ({
    ...common,
    operatorId: i + 1,
    rangeId: i + 1,
    kind: i % 2 ? 'merge' : 'split',
  }))
  await page.route('**/v1/admin/operators', (route) => route.fulfill({ json: { operators } }))

  await tab.visit('activity', 'Page 1 of 10')
  expect(await page.locator('.operators li').count()).toBe(20)
  await tab.press('Older')
  await tab.sees('Split range 21')
  await page.getByLabel('Filter').fill('merge')
  await tab.sees('Page 1 of 5')
  await tab.press('Older')
  await page.reload()
  await tab.sees('Merge range 42')
  await tab.expectAccessible()
  tab.expectNoFaults()
})

test('with 5,000 ranges, the pages stay small, and one broken range can be found', async () => {
  const node = await startNode()
  const tab = await ConsolePage.open(node.url)
  const { page } = tab
  const [first] = (await node.json('/v1/admin/overview')).nodes
  const broken = { state: 'no-majority', leader: null, silent: [1, 2] } as const
  const ranges = manyRanges(5_000, (i) => (i === 4_999 ? broken : { leader: 1 + (i % 3), load: i % 700 }))
  const json = overviewOf(
    ranges,
    [1, 2, 3].map((nodeId) => ({ ...first!, nodeId })),
  )
  await page.route('**/v1/admin/overview', (route) => route.fulfill({ json }))
  const elements = () => page.locator('*').count()

  await tab.sees('5,001')
  expect(await elements()).toBeLessThan(2_000)
  const map = page.getByRole('application')
  await map.press('End')
  await tab.sees('No majority', map)
  await map.press('Enter')
  // The last column is a single range only if the address has kept the zoom.
  await page.reload()
  await tab.sees('Show all')
  for (const key of ['End', 'Enter']) await map.press(key)
  await page.getByRole('heading', { name: 'Range 5001' }).waitFor()
  await tab.visit('ranges?sort=key', 'Leader, replicas')
  await page.getByRole('region', { name: 'Table of ranges' }).evaluate((table) => table.scrollTo(0, table.scrollHeight))
  await tab.sees('No majority')
  expect(await elements()).toBeLessThan(2_000)
  tab.expectNoFaults()
})

test('a rebalance can be planned, paused and watched, and lost ranges are recovered as listed', async () => {
  const node = await startNode()
  const tab = await ConsolePage.open(node.url)
  const { page, dialog } = tab
  await tab.visit('rebalance', /^Balanced$/)
  await page.getByLabel('Nodes to add').fill('2')
  await tab.press('Plan')
  await tab.sees('Node 3', page.getByRole('region', { name: 'Node in the plan' }))
  await page.getByLabel('Ids of nodes to remove').fill('9')
  await tab.press('Plan')
  await tab.sees('NOT_FOUND')

  await tab.press('Pause')
  await dialog.getByRole('textbox').fill('2 h')
  await tab.press('Pause', dialog)
  await tab.sees(/^until /)
  await tab.visit('', /^Paused$/)
  await tab.visit('rebalance', /^Paused$/)
  await tab.press('Resume')
  await tab.press('Resume', dialog)
  await tab.sees(/^Balanced$/)

  await tab.press('Split and scatter')
  await dialog.getByLabel('Keys, one').fill('user/a\nuser/b')
  await tab.sees('cordillera range scatter --keyspace default user/a user/b', dialog)
  await tab.confirm('Scatter', 'The ranges are scattered')
  expect((await node.json('/v1/admin/ranges?key=user/b')).ranges).toMatchObject([{ start: 'user/b' }])

  // One node stands in for fifty, which have lost 151 of 10,000 ranges.
  const [first] = (await node.json('/v1/admin/overview')).nodes
  const ids = Array.from({ length: 50 }, (_, i) => i + 1)
  const overview = overviewOf(
    manyRanges(10_000, (i) => ({ leader: 1 + (i % 47), nodes: [0, 1, 2].map((j) => 1 + (i % 47) + j) })),
    ids.map((nodeId) => ({ ...first!, nodeId })),
  )
  const texts = { severity: 'critical', title: 'Ranges have no majority', cause: '', next: 'recover them' }
  const findings = [{ ...texts, code: 'RANGE_NO_MAJORITY', nodes: [], ranges: [], since: null }]
  const holdings = (replicas: number) => ({ replicas, leaders: replicas / 3, bytes: replicas * 2 ** 25 })
  const status: RebalanceStatus = {
    ...(await node.json('/v1/admin/rebalance')),
    ...{ balanced: false, moves: 450, movesDone: 150, transfers: 0, bytes: 450 * 2 ** 25, durationMsMin: 450_000 },
    percentDone: 25,
    nodes: ids.map((nodeId) => ({
      ...nodeOf(nodeId, holdings(nodeId === 50 ? 150 : 609), holdings(600)),
      locality: `zone=${'abc'[nodeId % 3]},host=${nodeId}`,
    })),
    copies: [copyOf(2), copyOf(3, { stage: 'unknown' })],
    bottleneck: {
      ...{ nodeId: 9, resource: 'link', utilization: 1, isFull: true, otherNodes: [8] },
      ...{ detail: 'the link of node 9 is full', remedy: 'add-nodes', advice: 'add nodes' },
    },
    blockers: [{ code: 'node-down', detail: 'node 7 is down' }],
  }
  const listed = Array.from({ length: 150 }, (_, i) => ({ rangeId: i + 2, fingerprint: `f${i}` }))
  const lost: LostRanges = {
    ranges: [...listed.map((one) => ({ ...one, detail: 'some writes' })), { rangeId: 999, detail: 'no replica' }],
    gaps: 0,
  }
  const confirmed: object[] = []
  const json = { ...overview, cluster: { ...overview.cluster, findings } }
  await page.route('**/v1/admin/overview', (route) => route.fulfill({ json }))
  await page.route('**/v1/admin/rebalance', (route) => route.fulfill({ json: status }))
  await page.route('**/v1/admin/recovery', (route) => {
    const ranges: object[] | undefined = route.request().postDataJSON()?.ranges
    confirmed.push(...(ranges ?? []))
    return route.fulfill({ json: ranges ? { ranges: ranges.map((one) => ({ ...one, state: 'done' })) } : lost })
  })
  await tab.visit('', '10,001')
  await tab.sees('Node 7 is down')
  expect(await page.getByRole('progressbar').getAttribute('aria-valuenow')).toBe('25')
  const furthest = page.getByRole('region', { name: 'Furthest from target' }).getByRole('link')
  expect(await furthest.allInnerTexts()).toEqual(['Node 50', 'Node 1', 'Node 2'])
  expect(await page.locator('*').count()).toBeLessThan(2_000)

  await tab.visit('rebalance', '150 → 600')
  await tab.sees('Bottleneck', page.locator('tbody', { hasText: 'zone=a' }).getByRole('row', { name: 'Node 9' }))
  expect(await page.getByRole('progressbar', { name: 'Copy of range 2' }).getAttribute('aria-valuenow')).toBe('25')
  await tab.expectAccessible()
  await tab.press('Recover ranges')
  await tab.sees('Not recoverable', dialog)
  expect(await dialog.getByRole('button', { name: 'Recover' }).isDisabled()).toBe(true)
  await dialog.getByRole('textbox').fill('150')
  await tab.confirm('Recover', 'Recovered 150 ranges')
  expect(confirmed).toEqual(listed)
  await page.setViewportSize({ width: 360, height: 740 })
  expect(await page.evaluate(() => document.documentElement.scrollWidth)).toBe(360)
  tab.expectNoFaults()
})

test('settings, a pause and an expiry take units, and a refusal says what to type', async () => {
  const node = await startNode()
  const tab = await ConsolePage.open(node.url)
  const { page, dialog } = tab
  const isDisabled = (name: string) => page.getByRole('button', { name, exact: true }).last().isDisabled()

  await tab.visit('settings', 'rangeSplitBytes')
  for (const [name, wrong, reason, right] of [
    ['movesPerNodeMax', '2.5', 'a whole number from 1 to 64', '3'],
    ['rebalancePausedUntilMs', '1 h', 'a time with its zone', '0'],
    ['rangeSplitBytes', '100', 'a size from 64KiB to 16GiB', '100 MB'],
    ['deadNodeAfterMs', '10', 'a duration from 1s to 7d', '10m'],
    ['balanceTolerance', '20', 'a number from 0 to 1, like 0.2 or 20%', '20%'],
  ] as const) {
    await page.getByLabel(name, { exact: true }).fill(wrong)
    await tab.sees(`${name} must be ${reason}`)
    expect(await isDisabled('Review')).toBe(true)
    await page.getByLabel(name, { exact: true }).fill(right)
  }
  await tab.press('Review')
  await tab.press('Save', dialog)
  await dialog.waitFor({ state: 'detached' })
  expect(await node.json('/v1/admin/settings/chosen')).toEqual({
    movesPerNodeMax: 3,
    rangeSplitBytes: 100_000_000,
    deadNodeAfterMs: 600_000,
    balanceTolerance: 0.2,
  })

  await tab.visit('rebalance', 'Nodes to add')
  await tab.press('Pause')
  await dialog.getByRole('textbox').fill('40d')
  await tab.sees('The pause must be a duration with a unit from 1s to 30d', dialog)
  expect(await isDisabled('Pause')).toBe(true)
  await dialog.getByRole('textbox').fill('30m')
  const pause = page.waitForRequest('**/rebalance/pause*')
  await tab.press('Pause', dialog)
  expect((await pause).postDataJSON()).toEqual({ durationMs: 1_800_000 })
  await dialog.waitFor({ state: 'detached' })

  await tab.visit('keys', 'Choose a key')
  await tab.press('New key')
  await dialog.getByLabel('Key', { exact: true }).fill('session')
  await dialog.getByLabel('Expires after').fill('0')
  await tab.sees('The expiry must be a duration from 1ms to 36500d', dialog)
  expect(await isDisabled('Save')).toBe(true)
  await dialog.getByLabel('Expires after').fill('10m')
  const write = page.waitForResponse((response) => response.request().method() === 'PUT')
  await tab.press('Save', dialog)
  expect([(await write).ok(), new URL((await write).url()).searchParams.get('ttlMs')]).toEqual([true, '600000'])
  tab.expectNoFaults()
})

test('a chosen setting is marked and can be reset, and even replicas are refused', async () => {
  const node = await startNode()
  await node.json('/v1/admin/settings', { method: 'PUT', body: '{"movesPerNodeMax":4}' })
  const tab = await ConsolePage.open(node.url)
  const { page } = tab
  await tab.visit('settings', 'rangeSplitBytes')
  const mark = page.getByText('Chosen', { exact: true })
  await mark.waitFor()
  await tab.expectAccessible()
  await page.setViewportSize({ width: 360, height: 740 })
  expect(await page.evaluate(() => document.documentElement.scrollWidth)).toBe(360)

  await tab.press('Reset movesPerNodeMax')
  await tab.press('Save', page.getByRole('dialog'))
  await mark.waitFor({ state: 'detached' })
  expect(await node.json('/v1/admin/settings/chosen')).toEqual({})

  await page.getByLabel('replicas', { exact: true }).fill('2')
  await tab.sees('replicas must be an odd number')
  expect(await page.getByRole('button', { name: 'Review' }).isDisabled()).toBe(true)
  expect(await page.evaluate(() => document.documentElement.scrollWidth)).toBe(360)
  tab.expectNoFaults()
})
