import { mkdtempDisposableSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Locator, Page } from 'playwright-core'
import { beforeAll, expect, test } from 'vitest'
import { LocalCluster, type NodeProcess } from '../../tools/local-cluster.ts'
import { newMachines } from '../support/machines.ts'
import { ConsolePage } from './console-page.ts'

/** The tests share this node, and each uses keys or settings of its own. */
let node: NodeProcess
beforeAll(async () => {
  const directory = mkdtempDisposableSync(join(tmpdir(), 'cordillera-test-'))
  const cluster = await LocalCluster.create({ directory: directory.path, nodes: 1, initialRanges: 1 })
  await cluster.start()
  node = cluster.nodes[0]!
  return async () => {
    await cluster.close()
    directory.remove()
  }
})

const encoded = (key: string): string => Buffer.from(key).toString('base64url')
const pathOf = (key: string): string => `/v1/kv/${encoded(key)}?encoding=base64url`
const put = (key: string, body: string, query = '') => node.fetch(pathOf(key) + query, { method: 'PUT', body })
const read = async (key: string) => Buffer.from(await (await node.fetch(pathOf(key))).arrayBuffer()).toString()
const setSettings = (patch: object) => node.json('/v1/admin/settings', { method: 'PUT', body: JSON.stringify(patch) })

async function open(url = node.url) {
  const tab = await ConsolePage.open(url, {
    permissions: ['clipboard-read', 'clipboard-write'],
    ignoreHTTPSErrors: true,
  })
  const { page, dialog } = tab
  const valueField = dialog.getByRole('textbox', { name: 'Value' })
  return {
    tab,
    page,
    dialog,
    valueField,
    keyField: dialog.getByRole('textbox', { name: 'Key', exact: true }),
    stored: dialog.getByRole('region', { name: 'Stored now' }).locator('pre'),
    setting: (name: string) => page.getByLabel(name, { exact: true }),
    isDisabled: (name: string) => dialog.getByRole('button', { name, exact: true }).isDisabled(),
    async edit(key: string, value: string, query = ''): Promise<void> {
      await put(key, value, query)
      await tab.visit(`keys?key=${encoded(key)}`, key)
      await page.getByRole('heading', { name: key, exact: true }).waitFor()
      await tab.press('Edit')
    },
    async keys(...keys: string[]): Promise<void> {
      for (const key of keys) await valueField.press(key)
    },
    async save(verb = 'Save'): Promise<void> {
      await tab.press(verb, dialog)
      await dialog.waitFor({ state: 'detached' })
    },
  }
}

/** Lets the next request with this method take effect, but answers that its outcome is unknown. */
async function loseAnswer(page: Page, method: string): Promise<void> {
  let isLost = false
  await page.route('**/v1/**', async (route) => {
    if (isLost || route.request().method() !== method) return route.fallback()
    isLost = true
    await route.fetch()
    await route.fulfill({ status: 504, json: { code: 'OUTCOME_UNKNOWN', detail: 'the outcome is unknown' } })
  })
}

async function copyAll(content: Locator): Promise<void> {
  await content.selectText()
  await content.page().keyboard.press('Control+c')
}

test('a copy from the stored value has its characters, and not their escapes or its layout', async () => {
  const { tab, page, dialog, valueField, stored, edit, keys, save } = await open()
  const values = {
    json: '{"a":"\u202ab\u200fc\u00add\u00a0e\u2028",\r\n"b":"\\\\xe2"}',
    lines: '\ufeffa\r\nb\nc\rd',
    binary: '\0abcdef0123456789abcdef',
  }
  for (const [name, theirs] of Object.entries(values)) {
    const key = `copy-${name}`
    await edit(key, name === 'binary' ? '\0' : 'first\n')
    await valueField.fill('aa')
    await put(key, theirs)
    await tab.press('Save', dialog)
    await copyAll(stored)
    await keys('Control+a', 'Control+v')
    await save('Overwrite')
    expect(await read(key)).toBe(theirs)
  }

  await tab.visit(`keys?key=${encoded('copy-json')}`, '\\xe2\\x80\\xaa')
  await tab.expectAccessible()
  await page.getByText('\\xe2\\x80\\xaa', { exact: true }).click()
  await page.keyboard.press('Control+c')
  expect(await page.evaluate(() => navigator.clipboard.readText())).toBe('\u202a')
  tab.expectNoFaults()
})

test('a cut, a paste and an undo keep the line ends of a value', async () => {
  const { tab, page, edit, keys, save } = await open()
  const moveFirstLine = ['Control+Home', 'Shift+ArrowDown', 'Control+x', 'Control+End', 'Control+v']
  const pasteAtEnd = ['Control+End', 'Control+v']
  const cases = [
    ['a\r\nb\r\nc\r\n', moveFirstLine, 'b\r\nc\r\na\r\n'],
    ['a\r\nb\nc\n', moveFirstLine, 'b\nc\na\r\n'],
    ['a\u00a0\r\nb\r\n', ['Control+a', 'Control+x', 'Control+v', 'x'], 'a\u00a0\r\nb\r\nx'],
    ['a\r\nb\nc\r\n', ['Control+a', 'Delete', 'Control+z', 'Control+End', 'x'], 'a\r\nb\nc\r\nx'],
    // The clipboard of Windows has CRLF, wherever its text came from.
    ['a\nb\n', pasteAtEnd, 'a\nb\ny\nz\n', 'y\r\nz\r\n'],
    ['a\nb\n', ['Control+a', 'Control+v'], 'y\nz\n', 'y\r\nz\r\n'],
    ['a\r\n', pasteAtEnd, 'a\r\ny\r\n', 'y\n'],
  ] as const
  for (const [i, [before, pressed, after, clipboard]] of cases.entries()) {
    await edit(`lines-${i}`, before)
    if (clipboard) await page.evaluate((text) => navigator.clipboard.writeText(text), clipboard)
    await keys(...pressed)
    await save()
    expect.soft(await read(`lines-${i}`), JSON.stringify(before)).toBe(after)
  }
  tab.expectNoFaults()
})

test('a draft outlasts a token for its own user only, and logging out asks about it', async () => {
  const [secured] = (await newMachines(1, { tls: true })) as [NodeProcess]
  secured.start(['--init', '--initial-ranges', '1'])
  await secured.waitUntilReady(60_000)
  const access = (body: object) =>
    secured.json<{ token: string }>('/v1/admin/access', { method: 'POST', body: JSON.stringify(body) })
  for (const user of ['ada', 'bob']) await access({ action: 'set-user', user, roles: ['admin'] })
  const { tab, page, dialog, keyField, valueField, setting, save } = await open(secured.url)
  const notices = page.getByRole('region', { name: 'Unfinished' })
  const logOut = page.getByRole('button', { name: 'Log out', exact: true })
  const stores = () => page.evaluate(() => [Object.keys(sessionStorage), Object.keys(localStorage)])
  async function logIn(user: string): Promise<void> {
    await page.getByLabel('Token').fill((await access({ action: 'create-token', user })).token)
    await tab.press('Log in')
    await tab.sees(user, page.locator('.sidebar-foot'))
  }
  async function loseTokenWhileTyping(): Promise<void> {
    await tab.visit('keys', 'Browse by prefix')
    await tab.press('New key')
    await keyField.fill('k')
    await valueField.fill('an hour of typing')
    await access({ action: 'revoke-tokens', user: 'ada' })
    await tab.sees('This tab has an unsaved draft')
  }

  await logIn('ada')
  await tab.visit('settings', 'rangeSplitBytes')
  await setting('movesPerNodeMax').fill('7')
  await loseTokenWhileTyping()
  expect(await stores()).toEqual([['token'], []])
  await tab.expectAccessible()
  await page.getByLabel('Token').fill('mistyped')
  await Promise.all([page.waitForResponse('**/whoami'), tab.press('Log in')])
  await logIn('ada')
  await tab.press('Reopen', notices.locator('.notice', { hasText: 'New key' }))
  await save()
  expect(await (await secured.fetch('/v1/kv/k')).text()).toBe('an hour of typing')
  await tab.press('Reopen')
  expect(await setting('movesPerNodeMax').inputValue()).toBe('7')

  await loseTokenWhileTyping()
  await logIn('bob')
  await tab.visit('settings', 'rangeSplitBytes')
  expect([await notices.count(), await setting('movesPerNodeMax').inputValue()]).toEqual([0, '2'])

  await setting('movesPerNodeMax').fill('8')
  await logOut.click()
  await tab.press('Stay logged in', dialog)
  await tab.press('Discard')
  await page.reload()
  await setting('movesPerNodeMax').fill('8')
  await logOut.click()
  await tab.press('Discard and log out', dialog)
  await page.getByLabel('Token').waitFor()
  expect(await stores()).toEqual([[], []])

  // Playwright turns the back/forward cache off, so this plays a page that comes out of it.
  await logIn('ada')
  await tab.visit('settings', 'rangeSplitBytes')
  await setting('movesPerNodeMax').fill('8')
  await page.evaluate("dispatchEvent(new PageTransitionEvent('pageshow', { persisted: true }))")
  await page.getByLabel('Token').waitFor()
  expect(await stores()).toEqual([[], []])
  tab.expectNoFaults()
})

test('a change of settings loses no typed text, and overwrites no change unseen', async () => {
  await setSettings({ movesPerNodeMax: 7, watchHistoryMs: 600_000 })
  const { tab, page, dialog, setting, save } = await open()
  const current = () => node.json('/v1/admin/settings')
  const moves = setting('movesPerNodeMax')
  await tab.visit('settings', 'rangeSplitBytes')
  await moves.fill('5')
  await tab.visit('keys', 'Settings: Not saved')
  await tab.visit('settings', 'rangeSplitBytes')
  expect([await moves.inputValue(), await page.getByRole('button', { name: 'Reopen' }).count()]).toEqual(['5', 0])

  await setting('watchHistoryMs').fill('20 min')
  await setting('watchHistoryMs').fill('10 min')
  await moves.fill('4')
  await tab.press('Review')
  await setSettings({ movesPerNodeMax: 9, watchHistoryMs: 1_800_000 })
  await tab.press('Save', dialog)
  await tab.sees('Changed meanwhile from 7 to 9', dialog)
  expect(await current()).toMatchObject({ movesPerNodeMax: 9 })
  await tab.expectAccessible()
  await tab.press('Close', dialog)
  await tab.sees('Changed meanwhile from 7 to 9')
  expect(await setting('watchHistoryMs').inputValue()).toBe('30 min')

  await tab.press('Review')
  await loseAnswer(page, 'PUT')
  await tab.press('Overwrite', dialog)
  await tab.sees('OUTCOME_UNKNOWN', dialog)
  await tab.confirm('Overwrite', 'already saved')
  expect(await current()).toMatchObject({ movesPerNodeMax: 4, watchHistoryMs: 1_800_000 })

  await tab.press('Reset movesPerNodeMax')
  await setSettings({ movesPerNodeMax: 6 })
  await tab.press('Save', dialog)
  await tab.sees('Changed meanwhile from 4 to 6', dialog)
  await save('Overwrite')
  expect(await current()).toMatchObject({ movesPerNodeMax: 2 })

  await moves.fill('3')
  await tab.visit('keys', 'Settings: Not saved')
  await tab.press('Discard the draft')
  await tab.visit('settings', 'rangeSplitBytes')
  expect(await moves.inputValue()).toBe('2')
  tab.expectNoFaults()
})

test('a key that went missing gets no expiry unasked, and a repeated write is no conflict', async () => {
  const { tab, page, dialog, valueField, stored, isDisabled, edit, save } = await open()
  await edit('expiring', 'first', '&ttlMs=3600000')
  await valueField.fill('mine')
  await node.fetch(pathOf('expiring'), { method: 'DELETE' })
  await tab.press('Save', dialog)
  await tab.sees('The key was set to expire', dialog)
  await tab.press('Close', dialog)
  await tab.press('Reopen')
  expect(await isDisabled('Create again')).toBe(true)
  await dialog.getByLabel('Remove the expiry').check()
  expect(await isDisabled('Create again')).toBe(false)
  await dialog.getByLabel('Remove the expiry').uncheck()
  await dialog.getByLabel('Expires after').fill('1 h')
  await loseAnswer(page, 'PUT')
  await tab.press('Create again', dialog)
  await tab.sees('OUTCOME_UNKNOWN', dialog)
  await tab.confirm('Create again', 'already saved')
  expect(Number((await node.fetch(pathOf('expiring'))).headers.get('expires-at'))).toBeGreaterThan(Date.now())

  await edit('renewed', 'same', '&ttlMs=600000')
  await dialog.getByLabel('Expires after').fill('5 h')
  await loseAnswer(page, 'PUT')
  await tab.press('Save', dialog)
  await tab.sees('OUTCOME_UNKNOWN', dialog)
  await put('renewed', 'same', '&ttlMs=600000')
  await tab.press('Save', dialog)
  await stored.waitFor()
  await save('Overwrite')

  await edit('repeated', 'first')
  await valueField.fill('second')
  await loseAnswer(page, 'PUT')
  await tab.press('Save', dialog)
  await tab.sees('OUTCOME_UNKNOWN', dialog)
  await valueField.fill('third')
  await tab.press('Save', dialog)
  await tab.sees('Your earlier attempt was saved', dialog)
  expect(await stored.innerText()).toBe('second')
  await save('Overwrite')

  await tab.sees('third')
  await tab.press('Delete')
  await loseAnswer(page, 'DELETE')
  await tab.press('Delete', dialog)
  await tab.sees('OUTCOME_UNKNOWN', dialog)
  await tab.confirm('Delete', 'already gone')
  tab.expectNoFaults()
})

test('sizes show as they were typed, and all of a setting and of the menu fits a phone', async () => {
  await setSettings({ rangeSplitBytes: 1e6, rangeMergeBytes: 1e5, watchHistoryBytesMax: 1e10 })
  await setSettings({ rebalancePausedUntilMs: Date.now() + 3_600_000 })
  const { tab, page, dialog, setting, save } = await open()
  await tab.visit('settings', 'rangeSplitBytes')
  expect.soft(await setting('watchHistoryBytesMax').inputValue()).toBe('10 GB')
  for (const width of [1_280, 320]) {
    await page.setViewportSize({ width, height: 740 })
    const clipped = await page
      .locator('html, .nav, .setting .input')
      .evaluateAll((all) => all.filter((one) => one.scrollWidth > one.clientWidth).map((one) => one.id || one.tagName))
    expect.soft(clipped, `${width} px`).toEqual([])
  }

  for (const [text, red] of [
    ['2', []],
    ['11', ['From 1 to 9.']],
  ] as const) {
    await setting('replicas').fill(text)
    expect.soft(await page.locator('#replicas-help .toned').allInnerTexts()).toEqual(red)
  }
  await tab.press('Discard')

  await tab.press('Reset rangeMergeBytes')
  await tab.press('Save', dialog)
  await tab.sees('reset both together', dialog)
  await dialog.getByLabel('Also reset rangeSplitBytes').check()
  await save()
  expect(Object.keys(await node.json('/v1/admin/settings/chosen')).filter((name) => /^range/.test(name))).toEqual([])
  tab.expectNoFaults()
})

test('a new key shows in the list, and odd keys and keyspaces are explained', async () => {
  const { tab, page, dialog, keyField, isDisabled, edit, save } = await open()
  const selected = page.locator('.tree [aria-current=true]')
  await tab.visit(`keys?prefix=${encoded('eu/')}`, 'No keys here')
  await tab.press('New key')
  await keyField.fill('us-1')
  await save()
  await tab.sees('us-1', selected)

  await page.getByLabel('Read as a tuple').check()
  await page.getByRole('searchbox', { name: 'Prefix' }).fill('["ada"]')
  await tab.press('New key')
  expect(await keyField.inputValue()).toBe('["ada"]')
  await keyField.fill('["ada", 1]')
  await save()
  await tab.sees('["ada",1]', selected)

  await put('spaced ', '')
  for (const [text, found] of [
    ['us-1 ', 'Key us-1'],
    ['spaced ', 'Key spaced\\x20'],
  ]) {
    await page.keyboard.press('Control+k')
    await dialog.getByRole('combobox').fill(text!)
    await dialog.getByRole('option', { name: found! }).click()
  }
  await page.getByRole('searchbox', { name: 'Prefix' }).fill('us-1 ')
  await tab.sees('ends with a space')

  await edit('long'.repeat(250), '')
  expect((await dialog.getByRole('heading').boundingBox())!.height).toBeLessThan(100)
  await tab.press('Close', dialog)

  await tab.press('New key')
  await keyField.fill('k')
  await dialog.getByRole('combobox').selectOption('Another keyspace…')
  await dialog.getByLabel('Name of the keyspace').fill('cordillera.locks')
  await tab.sees('for the store’s own data', dialog)
  expect(await isDisabled('Save')).toBe(true)
  await tab.press('Close', dialog)
  await tab.press('Discard the draft')

  await tab.visit('rebalance', 'Nodes to add')
  await tab.press('Split and scatter')
  await dialog.getByLabel('Keys, one on each line').fill('a\nb')
  await dialog.getByLabel('Keyspace').fill('cordillera.mine')
  expect(await isDisabled('Scatter')).toBe(true)
  await page.keyboard.press('Escape')
  await tab.press('Reopen')
  expect(await dialog.locator('textarea').inputValue()).toBe('a\nb')
  tab.expectNoFaults()
})
