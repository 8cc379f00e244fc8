import axe from 'axe-core'
import type { Browser, BrowserContextOptions, Locator, Page } from 'playwright-core'
import { afterAll, beforeAll, expect } from 'vitest'
import { launchChromium } from '../../tools/chromium.ts'
import { afterTest } from '../support/scratch.ts'

export const WAIT_MS = 45_000

let browser: Browser
beforeAll(async () => {
  browser = await launchChromium()
})
afterAll(() => browser?.close())

/** A tab with the console. Its test fails on a script error, a policy violation or a foreign request. */
export class ConsolePage {
  readonly page: Page
  readonly dialog: Locator
  readonly #faults: string[] = []

  /** Opens `/`, as a user would. */
  static async open(origin: string, options: BrowserContextOptions = {}): Promise<ConsolePage> {
    const context = await browser.newContext({
      viewport: { width: 1280, height: 800 },
      reducedMotion: 'reduce',
      ...options,
    })
    const tab = new ConsolePage(await context.newPage(), origin)
    afterTest(async (hasFailed) => {
      if (hasFailed) console.log(await tab.page.locator('body').innerText())
      await context.close()
    })
    await tab.page.goto(origin)
    return tab
  }

  private constructor(page: Page, origin: string) {
    this.page = page
    this.dialog = page.getByRole('dialog')
    page.setDefaultTimeout(WAIT_MS)
    page.on('pageerror', (error) => this.#faults.push(`script error: ${error.stack}`))
    page.on('dialog', (dialog) => this.#faults.push(`native dialog: ${dialog.message()}`))
    page.on('request', (request) => request.url().startsWith(origin) || this.#faults.push(`request: ${request.url()}`))
    // The browser also logs each answer with an error status, which the console handles.
    page.on('console', (message) => {
      if (message.type() === 'error' && !message.text().startsWith('Failed to load resource'))
        this.#faults.push(message.text())
    })
  }

  /** Goes to an address such as `ranges/2`, and waits until it shows `text` and nothing is loading. */
  async visit(address: string, text: string | RegExp): Promise<void> {
    await this.page.evaluate((hash) => location.assign(hash), `#/${address}`)
    await this.sees(text)
    await this.page.waitForFunction(() => document.querySelector('[aria-busy]') === null)
  }

  sees(text: string | RegExp, within: Locator = this.page.getByRole('main')): Promise<void> {
    return within.getByText(text).filter({ visible: true }).first().waitFor()
  }

  press(name: string, within: Locator = this.page.getByRole('main')): Promise<void> {
    return within.getByRole('button', { name, exact: true }).first().click()
  }

  /** Confirms the open dialog, and closes it when it shows the outcome. */
  async confirm(verb: string, outcome: string | RegExp = /^Done$/): Promise<void> {
    await this.press(verb, this.dialog)
    await this.sees(outcome, this.dialog)
    await this.press('Close', this.dialog)
  }

  /** Checks WCAG 2.2 AA and axe's best practices. The dark theme changes only the contrast. */
  async expectAccessible(): Promise<void> {
    const tags = ['wcag2a', 'wcag2aa', 'wcag21a', 'wcag21aa', 'wcag22aa', 'best-practice']
    // Loading axe takes longer than a check, so each document gets it only once.
    if (!(await this.page.evaluate(() => 'axe' in window))) await this.page.evaluate(`${axe.source}; true`)
    for (const colorScheme of ['dark', 'light'] as const) {
      await this.page.emulateMedia({ colorScheme })
      await this.page.waitForFunction((scheme) => document.documentElement.style.colorScheme === scheme, colorScheme)
      const found = await this.page.evaluate(
        async (runOnly) => {
          const { run } = (window as unknown as { axe: typeof axe }).axe
          const { violations } = await run({ runOnly, resultTypes: ['violations'], preload: false })
          return violations.flatMap(({ id, nodes }) =>
            nodes.map((node) => `${id}: ${node.html} ${node.failureSummary}`),
          )
        },
        colorScheme === 'dark' ? ['color-contrast'] : tags,
      )
      expect.soft(found, `${this.page.url()}, ${colorScheme}`).toEqual([])
    }
  }

  expectNoFaults(): void {
    expect(this.#faults).toEqual([])
  }
}
