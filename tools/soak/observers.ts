import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { appendFileSync, rmSync } from 'node:fs'
import type { IncomingMessage } from 'node:http'
import { get } from 'node:https'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { setTimeout as pause } from 'node:timers/promises'
import type { AccessChanged, AccessCommand, Info, WatchLineSchema } from '@cordillera/api'
import type { FollowEvent } from '@cordillera/backup'
import { oneOf } from '@cordillera/simulator'
import { open, restore } from 'cordillera'
import type { Browser, Page } from 'playwright-core'
import { launchChromium } from '../chromium.ts'
import { bin, type NodeProcess } from '../local-cluster.ts'
import { until, within } from './cluster.ts'
import { type FeedItem, type HistoryChecker, hasTtl, textOf } from './history-checker.ts'
import type { World } from './workloads.ts'

type WatchLine = Info<typeof WatchLineSchema>

const linesOf = ({ version, events }: FeedItem | Extract<WatchLine, { events: unknown }>) =>
  events.map(({ type, key }) => `${version} ${type} ${key}`)

/** A watch over HTTP that resumes on any node. It must yield exactly the events of the feed. */
export class HttpWatch {
  version = 0
  #lines: string[] = []

  async run({ cluster, random, onViolation }: World, since: number, onEvent: () => void) {
    for (this.version = since; ; await pause(250)) {
      const url = `${oneOf(random, cluster.nodes).url}/v1/watch?values=false&progressMs=1000&since=${this.version}`
      // The time limit moves the watch on, also from a node that is paused or cut off.
      const request = get(url, { agent: cluster.agent, signal: AbortSignal.timeout(10_000) }).on('error', () => {})
      try {
        const [response] = (await once(request, 'response')) as [IncomingMessage]
        let rest = ''
        for await (const chunk of response.setEncoding('utf8')) {
          const lines = (rest + chunk).split('\n')
          rest = lines.pop()!
          for (const item of lines.map((line) => JSON.parse(line) as WatchLine).filter((line) => 'events' in line)) {
            this.#lines.push(...linesOf(item))
            this.version = item.version
            item.events.forEach(onEvent)
          }
        }
        if (![200, 429, 503, 504].includes(response.statusCode!)) return onViolation(`${url}: ${rest}`)
      } catch (error) {
        if ((error as NodeJS.ErrnoException).code === undefined) throw error
      }
    }
  }

  /** Returns the first difference from the feed's items, whose last version this watch has passed. */
  compare(items: FeedItem[]) {
    const expected = items.flatMap(linesOf).sort()
    const due = this.#lines.filter((line) => Number.parseInt(line, 10) <= items.at(-1)!.version)
    const found = this.#lines.splice(0, due.length).sort()
    const at = [...expected, undefined].findIndex((line, i) => line !== found[i])
    return at < 0 ? undefined : `The watch over HTTP has "${found[at]}" where the feed has "${expected[at]}".`
  }
}

/** The command `backup follow`. */
export class BackupFollowProcess {
  #world
  #onSaved
  #child: ChildProcess | undefined
  #upTo = 0

  constructor(world: World, onSaved: () => void) {
    this.#world = world
    this.#onSaved = onSaved
    process.on('exit', () => this.#child?.kill('SIGKILL'))
  }

  start() {
    const { cluster, directory, onViolation } = this.#world
    const target = ['--connect', cluster.peers.join(), '--tls-dir', cluster.tlsDir!]
    const schedule = ['--interval', '2s', '--base-every', '3m', '--keep', '6m']
    const command = [bin, 'backup', 'follow', join(directory, 'backups'), '--json', ...target, ...schedule]
    const child = spawn(process.execPath, command, { stdio: ['ignore', 'pipe', 'pipe'] })
    const log = (text: string | Buffer) => appendFileSync(join(directory, 'backup.log'), text)
    child.stderr.on('data', log)
    createInterface(child.stdout).on('line', (line) => {
      log(`${line}\n`)
      const event = JSON.parse(line) as FollowEvent
      if (event.kind === 'gap') onViolation(`The backup has a gap: ${line}`)
      if (event.kind === 'log' && event.hasBase) this.#upTo = event.upTo
      if (event.kind === 'log' && event.changes > 0) this.#onSaved()
    })
    child.on('exit', (code, signal) => {
      if (child.killed) return
      onViolation(`backup follow ended with ${signal ?? code}; see backup.log.`)
      this.start()
    })
    this.#child = child
  }

  async kill() {
    if (this.#child?.kill('SIGKILL')) await once(this.#child, 'close')
  }

  /** Restores the moment of the model, and reports the keys that differ. */
  async verify({ model, version }: HistoryChecker) {
    const { directory, onViolation } = this.#world
    const path = join(directory, 'restored')
    await until(`the backup to reach version ${version}`, () => this.#upTo >= version)
    await within('a restore', restore(join(directory, 'backups'), path, { at: version }))
    const db = open<string, Buffer>(path, { valueEncoding: 'buffer' })
    const restored = new Map(await db.iterator().all())
    await db.close()
    for (const key of new Set([...model.keys(), ...restored.keys()])) {
      const [expected, found] = [model.get(key)?.value, restored.get(key)]
      // An entry that has ended since that moment is not restored.
      if (found === undefined ? hasTtl(key) : expected?.equals(found)) continue
      onViolation(`The backup at ${version} restores ${key} as "${textOf(found)}", not "${textOf(expected)}".`)
    }
    rmSync(path, { recursive: true })
  }
}

/** For each page of the console, a text that it shows once it has its data. */
const PAGES = Object.entries({ '': 'Ranges on nodes', ranges: 'Leader, replicas', nodes: 'Sync p99' })

/** The console in Chromium. It logs in once, and is never reloaded. */
export class ConsoleObserver {
  #browser: Browser | undefined
  #page: Page | undefined
  #visits = 0

  async open({ cluster, onViolation }: World, node: NodeProcess, onRefresh: () => void) {
    await cluster.admin(node, 'access', { action: 'set-user', user: 'soak', roles: ['viewer'] } satisfies AccessCommand)
    const { token } = await cluster.admin<AccessChanged>(node, 'access', {
      action: 'create-token',
      user: 'soak',
    } satisfies AccessCommand)
    this.#browser = await launchChromium({ handleSIGINT: false, handleSIGTERM: false, handleSIGHUP: false })
    const page = await this.#browser.newPage({ ignoreHTTPSErrors: true, reducedMotion: 'reduce' })
    page.setDefaultTimeout(180_000)
    page.on('pageerror', (error) => onViolation(`The console has a script error: ${error.stack}`))
    page.on('crash', () => onViolation('The console has crashed.'))
    await page.exposeFunction('onRefresh', onRefresh)
    // A listener for responses would make Playwright keep them, in the heap that the soak measures.
    await page.addInitScript(`new PerformanceObserver((list) => {
      for (const { name, responseStatus } of list.getEntries())
        if (name.endsWith('/overview') && responseStatus === 200) onRefresh()
    }).observe({ type: 'resource' })`)
    await page.goto(node.url)
    await page.getByLabel('Token').fill(token!)
    await page.getByRole('button', { name: 'Log in' }).click()
    await page.getByRole('navigation', { name: 'Pages' }).waitFor()
    this.#page = page
  }

  async turnPage() {
    const [address, text] = PAGES[this.#visits++ % PAGES.length]!
    await this.#page!.evaluate(`location.assign('#/${address}')`)
    await this.#page!.getByRole('main').getByText(text).first().waitFor()
  }

  async close() {
    await this.#browser?.close()
  }
}
