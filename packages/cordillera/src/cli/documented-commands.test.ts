import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { FakeNode } from '../testing/fake-node.js'

const root = fileURLToPath(new URL('../..', import.meta.url))
const node = new FakeNode()
beforeAll(() => node.listen())
afterAll(() => node.close())

const pages = ['docs', 'deploy', 'examples']
  .flatMap((folder) => readdirSync(join(root, folder)).map((name) => join(folder, name)))
  .filter((path) => path.endsWith('.md'))

/** Finds each `cordillera …` of a page, and the commands in the tables for users of `etcdctl`. */
function commandsOf(page: string): string[] {
  const text = readFileSync(join(root, page), 'utf8').replaceAll('\\\n', '')
  const found = [...text.matchAll(/(?:^ *|`|npx |&& )cordillera ([a-z][^`#&|\n]*)/gm)]
  if (page.endsWith('etcd.md')) found.push(...text.matchAll(/^\|[^|]*\| `(?!cordillera)([a-z][^`]*)` \|/gm))
  return found.map(([, command]) => command!.split(' -- ')[0]!.trim())
}

it.each(['../../README.md', 'README.md', ...pages])('%s names only commands and flags that exist', async (page) => {
  for (const command of commandsOf(page)) {
    const [first, second, ...rest] = command.split(/ +/)
    let { out: help } = await node.run([first!, '--help'])
    const path = help.includes('Commands:') && second !== undefined ? [first!, second] : [first!]
    if (path.length > 1) help = (await node.run([...path, '--help'])).out
    expect(help, command).toMatch(new RegExp(`^Usage: cordillera ${path.join(' ')}[ |]`))
    const flags = [second, ...rest].filter((word) => word?.startsWith('-'))
    expect(help.split(/[\s,]+/), command).toEqual(expect.arrayContaining(flags))
  }
})
