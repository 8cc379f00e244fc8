import { readdirSync, readFileSync } from 'node:fs'
import { expect, it } from 'vitest'

const root = new URL('../../', import.meta.url)
const packages = readdirSync(new URL('packages', root), { withFileTypes: true })
  .filter((entry) => entry.isDirectory())
  .map(({ name }) => `packages/${name}/`)
const testFiles = packages.flatMap((folder) =>
  readdirSync(new URL(`${folder}src`, root), { recursive: true, encoding: 'utf8' })
    .filter((path) => /\.test\.tsx?$/.test(path))
    .map((path) => `${folder}src/${path.replaceAll('\\', '/')}`),
)

// vitest ignores a filter that matches nothing, so a renamed file would silently drop out.
it.each(packages)('the test script of %s names its own folder, and only tests that exist', (folder) => {
  const { scripts }: { scripts: { test: string } } = JSON.parse(
    readFileSync(new URL(`${folder}package.json`, root), 'utf8'),
  )
  const [command, filters] = scripts.test.split(' -- ')
  const [own, ...others] = filters!.split(' ')
  expect([command, own]).toEqual(['cd ../.. && npm run unit', folder])
  // A package without tests of its own must name others.
  const required = others.length > 0 ? others : [own!]
  expect(required.filter((filter) => !testFiles.some((path) => path.includes(filter)))).toEqual([])
})
