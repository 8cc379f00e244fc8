import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'

/**
 * Collects the versions and licenses of the foreign packages that a bundle contains.
 * @param {string[]} paths
 */
export function licensesOf(paths) {
  const folders = new Map()
  for (const path of paths) {
    const found = /^.*\/node_modules\/((?:@[^/]+\/)?[^/]+)/.exec(path.replaceAll('\\', '/'))
    if (found !== null) folders.set(found[1], found[0])
  }
  return Array.from(folders, ([name, folder]) => {
    const file = readdirSync(folder).find((one) => /^licen[cs]e/i.test(one)) ?? 'README.md'
    const { version } = JSON.parse(readFileSync(join(folder, 'package.json'), 'utf8'))
    return `==== ${name} ${version}\n\n${readFileSync(join(folder, file), 'utf8')}\n`
  }).join('')
}
