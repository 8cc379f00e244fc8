import { expect, test } from 'vitest'
import { startCluster } from '../support/scratch.ts'
import { ConsolePage, WAIT_MS } from './console-page.ts'

const encoded = (key: string): string => Buffer.from(key).toString('base64url')

/** Opens the console of a new node, which has one range for all keyspaces. */
async function start() {
  const node = (await startCluster({ nodes: 1, initialRanges: 1 })).nodes[0]!
  const tab = await ConsolePage.open(node.url, { permissions: ['clipboard-read', 'clipboard-write'] })
  const { page, dialog } = tab
  const pathOf = (key: string, query: string): string => `/v1/kv/${encoded(key)}?encoding=base64url${query}`
  const get = (key: string, query = '') => node.fetch(pathOf(key, query))
  return {
    node,
    tab,
    page,
    dialog,
    get,
    read: async (key: string, query = '') => (await get(key, query)).text(),
    put: (key: string, body: string, query = '') => node.fetch(pathOf(key, query), { method: 'PUT', body }),
    keyField: dialog.getByRole('textbox', { name: 'Key', exact: true }),
    valueField: dialog.getByRole('textbox', { name: 'Value' }),
    content: page.getByRole('main').getByRole('region', { name: 'Content' }),
    async save(verb = 'Save'): Promise<void> {
      await tab.press(verb, dialog)
      await dialog.waitFor({ state: 'detached' })
    },
  }
}

test('line ends, joiners and spaces are shown and kept, and hidden characters disguise no key', async () => {
  const { tab, page, dialog, put, read, keyField, valueField, content, save } = await start()
  const shaped = ['👩\u200d💻', 'می\u200cخواهم']
  for (const key of ['a b', 'a  b', 'a\u200db', 'a\u202eb', ...shaped]) await put(key, shaped.join(' '))
  await put('lines', 'one\r\ntwo\nthree\r\n')
  await put('nul', '\0')

  await tab.visit('keys', 'a b')
  // Unlike `textContent`, this is the text after the browser has laid it out.
  const names = ['a  b', 'a b', 'a\\xe2\\x80\\x8db', 'a\\xe2\\x80\\xaeb', 'lines', 'nul', shaped[1], shaped[0]]
  await expect.poll(() => page.locator('.tree code').allInnerTexts(), { timeout: WAIT_MS }).toEqual(names)
  await page.locator('.tree button').first().click()
  expect(await content.innerText()).toBe(shaped.join(' '))
  expect(await page.locator('.key-view h2').innerText()).toBe('a  b')
  await tab.press('Delete')
  expect(await dialog.getByRole('heading').innerText()).toBe('Delete a  b')
  expect(await dialog.locator('.command code').innerText()).toContain("'a  b'")
  await tab.press('Close', dialog)

  await tab.press('lines')
  await tab.sees('Line ends: mixed')
  await tab.press('Edit')
  await valueField.press('Control+End')
  await page.keyboard.type('four\n')
  await save()
  expect(await read('lines')).toBe('one\r\ntwo\nthree\r\nfour\r\n')
  await tab.sees('four', content)
  await tab.press('Edit')
  await tab.press('LF', dialog)
  await save()
  expect(await read('lines')).toBe('one\ntwo\nthree\nfour\n')

  await tab.press('nul')
  await tab.sees('\\x00', content)
  await tab.press('Edit')
  await tab.press('Text', dialog)
  await tab.sees('only as hex', dialog)
  await tab.press('Close', dialog)

  await tab.press('New key')
  await keyField.fill('pasted')
  await valueField.fill('a\u202eb')
  await tab.sees('< FILE', dialog)
  await page.evaluate((text) => navigator.clipboard.writeText(text), `${shaped.join('\r\n')}\r\n`)
  for (const key of ['Control+a', 'Control+v']) await valueField.press(key)
  await save()
  expect(await read('pasted')).toBe(`${shaped.join('\r\n')}\r\n`)
  tab.expectNoFaults()
})

test('a key can be found, created and split at in any keyspace', async () => {
  const { node, tab, page, dialog, put, read, keyField, valueField, content, save } = await start()
  for (const name of ['a', 'b', 'c', 'tour']) await put('other', '', `&keyspace=${name}`)
  await put('eu/1', 'paid', '&keyspace=orders')
  await put('eu/10', '', '&keyspace=events&hashed=true')
  await put('a\\b', 'backslash', '&keyspace=tour')
  const search = async (text: string): Promise<void> => {
    await page.keyboard.press('Control+k')
    await dialog.getByRole('combobox').fill(text)
  }

  await tab.visit('keys', 'No keys here')
  expect(await page.getByRole('combobox', { name: 'Keyspace' }).inputValue()).toBe('default')
  await search('eu/1')
  await dialog.getByRole('option', { name: 'Keys that begin with eu/1 events (hashed)' }).waitFor()
  await tab.expectAccessible()
  await page.keyboard.press('Escape')
  await search('a\\b')
  await page.keyboard.press('Enter')
  await tab.sees('backslash', content)
  await search('eu/1')
  await page.keyboard.press('Enter')
  await tab.sees('paid', content)
  await put('eu/1', 'shipped', '&keyspace=orders')
  await page.locator('.tree [aria-current=true]').click()
  await tab.sees('shipped', content)

  await tab.press('New key')
  await keyField.fill('eu/11')
  await valueField.fill('first')
  await dialog.getByRole('combobox').selectOption('Another keyspace…')
  await dialog.getByLabel('Name of the keyspace').fill('fresh')
  await save()
  await tab.sees('first', content)
  expect(await read('eu/11', '&keyspace=fresh')).toBe('first')
  expect(await page.getByRole('searchbox', { name: 'Prefix' }).inputValue()).toBe('eu/1')

  // After the first split, the only bound of range 2 lies in `tour`, but `default` comes first.
  for (const [i, key] of ['m', 'k'].entries()) {
    await tab.visit('ranges/2', 'Commit index')
    await tab.press('Split')
    await dialog.getByLabel('First key on the right').fill(key)
    if (key === 'm') await dialog.getByRole('combobox').selectOption('tour')
    await tab.confirm('Split')
    await tab.sees(new RegExp(`^(\\w+ › )?${key}$`))
    // The list of operators may show the key before the range has been read again.
    const shown = () => page.getByRole('main').innerText()
    await expect.poll(shown, { timeout: WAIT_MS }).toMatch(new RegExp(`Epoch: bounds\\s+${i + 2}\\b`))
    const href = await page.getByRole('main').getByRole('link', { name: 'Keys' }).getAttribute('href')
    expect(href).toBe('#/keys?keyspace=default')
  }
  expect((await node.json('/v1/admin/ranges?key=k')).ranges).toMatchObject([{ start: 'k' }])
  tab.expectNoFaults()
})

test('a conflict can be resolved, and neither a draft nor a failure is lost with its dialog', async () => {
  const { node, tab, page, dialog, get, put, read, keyField, valueField, content, save } = await start()
  const stored = dialog.getByRole('region', { name: 'Stored now' })
  const notices = page.getByRole('region', { name: 'Unfinished' })
  const asksBeforeUnload = () => page.evaluate(() => !dispatchEvent(new Event('beforeunload', { cancelable: true })))
  await put('k', 'first')
  await tab.visit(`keys?key=${encoded('k')}`, 'first')

  await tab.press('Edit')
  expect(await asksBeforeUnload()).toBe(false)
  await valueField.fill('mine')
  expect(await asksBeforeUnload()).toBe(true)
  await page.keyboard.press('Escape')
  await tab.sees('Edit k: Not saved', notices)
  expect(await asksBeforeUnload()).toBe(true)
  await tab.press('Reopen')

  // The dialog is closed while its request is held back, and another write comes first.
  let writes = 0
  let release!: () => void
  const released = new Promise<void>((resolve) => {
    release = resolve
  })
  await page.route('**/v1/kv/*', async (route) => {
    if (route.request().method() === 'PUT' && ++writes === 1) await released
    await route.continue()
  })
  await dialog.getByRole('button', { name: 'Save' }).dblclick()
  await tab.press('Close', dialog)
  await tab.sees('Waiting for the answer', notices)
  const version = (await put('k', 'theirs', '&ttlMs=3600000')).headers.get('etag')!.replaceAll('"', '')
  release()
  await tab.sees('Another write changed the key', notices)
  expect(writes).toBe(1)
  await tab.press('Reopen')
  await tab.sees(`version ${version}`, stored)
  await tab.sees('theirs', stored)
  expect(await valueField.inputValue()).toBe('mine')
  await tab.expectAccessible()

  await put('k', 'theirs again', '&ttlMs=3600000')
  await tab.press('Overwrite', dialog)
  await tab.sees('theirs again', stored)
  await dialog.getByRole('button', { name: 'Overwrite' }).dispatchEvent('click', { detail: 2 })
  await dialog.getByLabel('Remove the expiry').check()
  await save('Overwrite')
  expect([await read('k'), (await get('k')).headers.get('expires-at'), writes]).toEqual(['mine', null, 3])
  expect([await notices.count(), await asksBeforeUnload()]).toEqual([0, false])

  await tab.press('New key')
  await keyField.fill('k')
  await valueField.fill('anew')
  await tab.press('Save', dialog)
  await tab.sees('mine', stored)
  for (const part of [dialog.getByRole('alert'), dialog.getByRole('button', { name: 'Overwrite' })]) {
    const [box, frame] = [(await part.boundingBox())!, (await dialog.boundingBox())!]
    expect(box.y + box.height).toBeLessThan(frame.y + frame.height)
  }
  await node.fetch('/v1/kv/k', { method: 'DELETE' })
  await tab.press('Overwrite', dialog)
  await save('Create again')
  await tab.sees('anew', content)

  await tab.press('Delete')
  await put('k', 'last')
  await tab.press('Delete', dialog)
  await tab.sees('last', stored)
  await save('Delete anyway')
  expect((await get('k')).status).toBe(404)

  await tab.visit('settings', 'rangeSplitBytes')
  const setting = page.getByLabel('movesPerNodeMax', { exact: true })
  await setting.fill('7')
  await tab.visit('keys', 'Settings: Not saved')
  await tab.press('Reopen')
  expect(await setting.inputValue()).toBe('7')
  tab.expectNoFaults()
})
