import { existsSync } from 'node:fs'
import { delimiter, join } from 'node:path'
import { chromium, type LaunchOptions } from 'playwright-core'

const NAMES = ['chromium', 'chromium-browser', 'google-chrome']
/** Chromium would otherwise call its maker's servers. */
const FLAGS = ['--disable-gpu', '--disable-quic', '--disable-background-networking', '--disable-component-update']

/** Starts the browser that `CHROMIUM` names, or else the one on the `PATH`. */
export function launchChromium(options?: LaunchOptions) {
  const onPath = (process.env.PATH ?? '').split(delimiter).flatMap((folder) => NAMES.map((name) => join(folder, name)))
  const executablePath = process.env.CHROMIUM ?? onPath.find((path) => existsSync(path))
  if (executablePath === undefined)
    throw new Error('no browser was found; install chromium, or set CHROMIUM to its path')
  return chromium.launch({ executablePath, args: FLAGS, ...options })
}
