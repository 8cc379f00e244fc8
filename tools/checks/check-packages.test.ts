import { mkdtempSync, rmSync } from 'node:fs'
import { mkdir, readFile, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { afterEach, beforeEach, describe, expect, test } from 'vitest'
import { checkRepository } from './package-checks.ts'
import { readRepository } from './repository.ts'

/**
 * Each test plants one violation in a small, valid repository. Forbidden text is assembled from
 * pieces, so that this file passes the check itself.
 */
let root: string

beforeEach(async () => {
  root = mkdtempSync(join(tmpdir(), 'cordillera-check-'))
  await write('package.json', { version: '1.0.0', engines: { node: '>=20' }, devDependencies: { vitest: '4' } })
  await write('tsconfig.json', { references: [{ path: 'packages/base' }, { path: 'packages/rpc' }] })
  await write('packages/README.md', '[base](base/README.md) [rpc](rpc/README.md)')
  await addPackage('base', { 'src/index.ts': 'export const one = 1\n' })
  await addPackage(
    'rpc',
    {
      'src/index.ts':
        "import { one } from '@cordillera/base'\nimport { pack } from 'msgpackr'\nexport { two } from './two.js'\n",
      'src/two.ts': "// Math.random would be wrong here\nexport const two = 'Math.random() in words'\n",
      'src/two.test.ts': "import { test } from 'vitest'\nimport { two } from './index.js'\n",
    },
    { '@cordillera/base': '1.0.0', msgpackr: '^2' },
  )
})

afterEach(() => rmSync(root, { recursive: true, force: true }))

test('a valid repository has no problems', () => {
  expect(problems()).toEqual([])
})

describe('imports', () => {
  const planted = [
    ['import-table', 'packages/base/src/index.ts', "import { a } from '@cordillera/rpc'"],
    ['import-table', 'packages/base/src/index.ts', "export { a } from '@cordillera/rpc'"],
    ['import-table', 'packages/base/src/index.ts', "import type { A } from '@cordillera/rpc'"],
    ['import-table', 'packages/base/src/index.ts', "import {\n  a,\n  type B,\n} from '@cordillera/rpc'"],
    ['import-table', 'packages/base/src/index.ts', "const rpc = await import('@cordillera/rpc')"],
    ['import-table', 'packages/base/src/index.ts', "import '@cordillera/rpc'"],
    ['import-table', 'packages/base/src/one.test.ts', "import { a } from '@cordillera/rpc'"],
    ['import-table', 'packages/rpc/src/index.ts', "import { a } from '@cordillera/rpc'"],
    ['import-table', 'packages/rpc/src/index.ts', "import { open } from 'cordillera'"],
    ['import-deep', 'packages/rpc/src/index.ts', "import { a } from '@cordillera/base/dist/bytes.js'"],
    ['import-path', 'packages/rpc/src/index.ts', "import { a } from '../../base/src/index.js'"],
    ['import-path', 'packages/rpc/src/index.ts', "import { a } from './two'"],
    ['import-path', 'packages/rpc/src/index.ts', "import { a } from '/home/two.js'"],
    ['add-on', 'packages/rpc/src/index.ts', "import { ETCD_SPAN } from '@cordillera/ranges'"],
    ['lazy-load', 'packages/rpc/src/index.ts', "const two = await import('./two.js')"],
    ['import-test', 'packages/rpc/src/index.ts', "import { a } from './testing/fake.js'"],
    ['import-test', 'packages/rpc/src/index.ts', "import { a } from '@cordillera/base/testing'"],
  ]
  test.each(planted)('%s in %s: %s', async (rule, path, text) => {
    await append(path, `${text}\n`)
    expect(rules()).toContain(rule)
  })

  test('an import in a comment is ignored', async () => {
    await append('packages/base/src/index.ts', "/*\nimport { a } from '@cordillera/rpc'\n*/\n")
    expect(problems()).toEqual([])
  })
})

describe('layers', () => {
  test.each([
    ['storage', 'log/a.ts', 'may', '../disk/b.js'],
    ['storage', 'log/a.ts', 'may', './state/b.js'],
    ['storage', 'log/a.ts', 'may', '@cordillera/base'],
    ['storage', 'index.ts', 'may', './log/b.js'],
    ['storage', 'disk/a.test.ts', 'may', '../log/b.js'],
    ['storage', 'disk/a.ts', 'may not', '../log/b.js'],
    ['storage', 'log/a.ts', 'may not', '../state/b.js'],
    ['storage', 'log/a.ts', 'may not', '../index.js'],
    ['storage', 'state/flush/a.test.ts', 'may not', '../../log/b.js'],
    ['database', 'store/a.ts', 'may', '../waiting.js'],
    ['database', 'sublevel.ts', 'may', './session.js'],
    ['database', 'waiting.ts', 'may not', './store/b.js'],
    ['database', 'updates/a.ts', 'may not', '../database.js'],
  ])('in %s, %s %s import %s', async (directory, path, verdict, specifier) => {
    await addPackage(directory, { [`src/${path}`]: `import type { B } from '${specifier}'\n` })
    expect(rules().includes('import-layer')).toBe(verdict === 'may not')
  })

  test('the table must list each folder, and nothing that is gone', async () => {
    await addPackage('storage', { 'src/log/a.ts': '', 'src/state/a.ts': '', 'src/io/a.ts': '', 'src/testing/a.ts': '' })
    const details = problems().flatMap(({ rule, detail }) => (rule === 'layer-table' ? detail : []))
    expect(details).toEqual(['add io/ to the layers of storage', 'storage has no src/disk/'])
  })
})

describe('the wall inside storage', () => {
  test.each([
    ['log/a.ts', 'may not', '@cordillera/ranges'],
    ['state/a.ts', 'may not', '@cordillera/raft-core'],
    ['state/flush/a.test.ts', 'may not', '@cordillera/raft-core/testing'],
    ['log/a.ts', 'may', '@cordillera/raft-core'],
    ['state/a.ts', 'may', '@cordillera/ranges'],
  ])('%s %s import %s', async (path, verdict, specifier) => {
    await addPackage('storage', { [`src/${path}`]: `import type { B } from '${specifier}'\n` })
    expect(rules().includes('import-wall')).toBe(verdict === 'may not')
  })
})

describe('manifests', () => {
  test('a dependency that nothing imports', async () => {
    await addPackage('base', { 'src/index.ts': 'export {}\n' }, { ws: '^8' })
    expect(rules()).toContain('dependency-unused')
  })

  test('a dependency that only a test imports', async () => {
    const files = { 'src/index.ts': 'export {}\n', 'src/a.test.ts': "import { WebSocket } from 'ws'\n" }
    await addPackage('base', files, { ws: '^8' })
    expect(rules()).toContain('dependency-unused')
  })

  test('exports other than "."', async () => {
    await change('packages/base/package.json', { exports: { '.': './dist/index.js', './deep': './dist/deep.js' } })
    expect(rules()).toEqual(['exports'])
  })

  test('no exports', async () => {
    await change('packages/base/package.json', { exports: undefined })
    expect(rules()).toEqual(['exports'])
  })

  test('a version that differs from the top-level version', async () => {
    await change('packages/base/package.json', { version: '1.0.1' })
    expect(rules()).toContain('version')
  })

  test('two version ranges of one external package', async () => {
    await addPackage('base', { 'src/index.ts': "import { pack } from 'msgpackr'\n" }, { msgpackr: '^1' })
    expect(rules()).toEqual(['version'])
  })

  test.each([
    { name: 'monorepo' },
    { dependencies: { msgpackr: '^1' } },
    { optionalDependencies: { bufferutil: '^4' } },
    { peerDependencies: { keyv: '^5' } },
    { peerDependenciesMeta: { keyv: { optional: true } } },
  ])('a top level that differs from the published package in %j', async (difference) => {
    const shared = { name: 'cordillera', dependencies: { msgpackr: '^2' } }
    await write('packages/cordillera/package.json', shared)
    await change('package.json', shared)
    expect(rules()).not.toContain('git-install')
    await change('package.json', difference)
    expect(rules()).toContain('git-install')
  })

  test('a missing reference and an extra one', async () => {
    await change('packages/rpc/tsconfig.json', { references: [{ path: '../ranges' }] })
    expect(rules()).toEqual(['references', 'references'])
  })

  test('a new package that is not registered or documented', async () => {
    await write('packages/extra/package.json', manifest('extra'))
    expect(rules()).toEqual(['unknown-package', 'readme', 'references', 'readme'])
  })
})

test.each([
  ["const OWNER = join(RUN, 'owner.json')", true],
  ["const OWNER = join(RUN, 'owner')", false],
  ["import { a } from './a.js'", false],
])('%s names a watched file: %s', async (text, isWatched) => {
  await addPackage('storage', { 'src/index.ts': `${text}\n` })
  expect(rules().includes('watched-name')).toBe(isWatched)
})

test('reports a broken link', async () => {
  await write('test/README.md', '[here](../packages/base/README.md) [web](https://example.org/a) [gone](gone.test.ts)')
  expect(problems()).toEqual([expect.objectContaining({ rule: 'link', at: 'test/README.md' })])
})

test('reports a decision until the index lists it', async () => {
  await write('packages/rpc/decisions/0001-frames.md', '# 0001. Frames')
  expect(problems()).toEqual([
    expect.objectContaining({ rule: 'decision', at: 'packages/rpc/decisions/0001-frames.md' }),
  ])
  await write('packages/DECISIONS.md', '[0001](rpc/decisions/0001-frames.md)')
  expect(problems()).toEqual([])
})

describe('sources', () => {
  const random = 'Math.random()'
  const planted = [
    ['impure', 'packages/rpc/src/two.ts', `const a = ${random}`],
    ['impure', 'packages/rpc/src/two.ts', `const a = \`a\${${random}}\``],
    ['impure', 'packages/rpc/src/two.ts', 'const a = AbortSignal.timeout(5)'],
    ['switched-off', 'packages/rpc/src/two.ts', '// @ts-ignore'],
    ['switched-off', 'packages/rpc/src/two.ts', '// biome-ignore lint/style/noRestrictedGlobals: because'],
    ['name', 'packages/rpc/src/string-utils.ts', ''],
    ['name', 'packages/rpc/src/common/text.ts', ''],
    ['name', 'tools/helpers.mjs', ''],
    ['export-all', 'packages/rpc/src/index.ts', "export * from './two.js'"],
    ['export-all', 'packages/rpc/src/index.ts', "export type * from './two.js'"],
    ['export-unused', 'packages/rpc/src/index.ts', "export { two as three } from './two.js'"],
    ['name', 'packages/rpc/src/two.ts', 'export class FrameManager {}'],
  ]
  test.each(planted)('%s in %s: %s', async (rule, path, text) => {
    await append(path, `${text}\n`)
    expect(rules()).toEqual([rule])
  })

  test('a string may contain a forbidden comment', async () => {
    await append('packages/rpc/src/two.ts', "const generated = '// @ts-ignore'\n")
    expect(rules()).toEqual([])
  })

  test('tests may use real randomness', async () => {
    await append('packages/rpc/src/two.test.ts', `const a = ${random}\n`)
    expect(problems()).toEqual([])
  })
})

const problems = () => [...checkRepository(readRepository(root))]
const rules = () => problems().map(({ rule }) => rule)

const manifest = (directory: string, dependencies = {}) => ({
  name: `@cordillera/${directory}`,
  private: true,
  version: '1.0.0',
  engines: { node: '>=20' },
  exports: { '.': './dist/index.js' },
  dependencies,
})

async function addPackage(directory: string, files: Record<string, string>, dependencies = {}) {
  const references = Object.keys(dependencies)
    .filter((name) => name.startsWith('@cordillera/'))
    .map((name) => ({ path: `../${name.slice('@cordillera/'.length)}` }))
  await write(`packages/${directory}/package.json`, manifest(directory, dependencies))
  await write(`packages/${directory}/tsconfig.json`, { references })
  await write(`packages/${directory}/README.md`, `# ${directory}\n`)
  for (const [path, text] of Object.entries(files)) await write(`packages/${directory}/${path}`, text)
}

async function write(path: string, content: string | object, flag = 'w') {
  const full = join(root, path)
  await mkdir(dirname(full), { recursive: true })
  await writeFile(full, typeof content === 'string' ? content : JSON.stringify(content), { flag })
}

const append = (path: string, text: string) => write(path, text, 'a')

async function change(path: string, changes: object) {
  const known = JSON.parse(await readFile(join(root, path), 'utf8'))
  await write(path, { ...known, ...changes })
}
