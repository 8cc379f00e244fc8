import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { fileURLToPath } from 'node:url'
import { launchChromium } from './chromium.ts'
import { bin, freePorts } from './local-cluster.ts'
import { ROOT } from './paths.ts'

/**
 * `node tools/console-picture.ts` makes the picture of the console in the README. It runs the
 * built demo, and takes the picture during the tour, when the survivors have taken over from the
 * killed node. It looks best with the fonts Inter and JetBrains Mono.
 */
const path = fileURLToPath(new URL('packages/console/picture.png', ROOT))
const data = mkdtempSync(join(tmpdir(), 'cordillera-picture-'))
const ports = await freePorts(9)
const flags = ['--data', data, '--http-port', ports[0], '--peer-port', ports[4], '--console-port', ports[8]]

const browser = await launchChromium()
const demo = spawn(process.execPath, [bin, 'demo', ...flags.map(String)], { stdio: ['ignore', 'pipe', 'inherit'] })
const exited = once(demo, 'exit')
try {
  const url = await new Promise<string>((resolve, reject) => {
    createInterface(demo.stdout).on('line', (line) => line.startsWith('Console: ') && resolve(line.split(' ')[1]!))
    exited.then(() => reject(new Error('the demo has exited')))
  })
  const viewport = { width: 1280, height: 720 }
  const page = await browser.newPage({ viewport, deviceScaleFactor: 2, colorScheme: 'dark', reducedMotion: 'reduce' })
  page.setDefaultTimeout(180_000)
  await page.goto(url)
  await page.locator('.map', { hasText: 'Node 4' }).waitFor()
  const map = await page.locator('.card:has(.map)').boundingBox()
  await page.setViewportSize({ ...viewport, height: Math.ceil((map?.y ?? 0) + (map?.height ?? 0)) + 15 })
  await page.locator('.map:not(:has(.leaderless))', { hasText: 'Down' }).waitFor()
  await page.screenshot({ path })
  console.log(`Wrote ${path}`)
} finally {
  await browser.close()
  demo.kill('SIGINT')
  await exited
  rmSync(data, { recursive: true, force: true })
}
