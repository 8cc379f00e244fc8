import { execFile } from 'node:child_process'
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { open } from 'cordillera'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { LocalCluster } from '../../tools/local-cluster.ts'
import { install } from '../support/install-packed.ts'
import { scratchDirectory } from '../support/scratch.ts'

/** Runs the unmodified tests that other packages publish on npm. Only `level` is replaced. */
const PACKAGES = [
  '@tbd54566975/dwn-sdk-js@0.5.2',
  'aedes-persistence-level@9.2.0',
  'blockstore-level@4.0.1',
  'datastore-level@13.0.1',
  'y-leveldb@0.2.0',
  // Their tests need these.
  'chai-as-promised@7.1.2',
  'chai@4.5.0',
  'dirty-chai@2.0.1',
  'interface-blockstore-tests@9.0.1',
  'interface-datastore-tests@7.0.1',
  'mocha@11.8.0',
  'mqemitter@7.1.0',
  'sinon@18.0.1',
  'yjs@13.6.33',
]

const root = mkdtempSync(join(tmpdir(), 'cordillera-foreign-'))
const modules = join(root, 'node_modules')
const MOCHA = [join(modules, 'mocha/bin/mocha.js'), '--reporter=tap', '--timeout=120000', '--exit']
const NODE_TEST = ['--test-reporter=tap', '--test-force-exit']

const SUITES = [
  {
    name: 'aedes-persistence-level',
    args: [...NODE_TEST, join(modules, 'aedes-persistence-level/test/test.js')],
    tests: 59,
  },
  { name: 'blockstore-level', args: [...MOCHA, join(root, 'Blockstore.mjs')], tests: 18 },
  { name: 'datastore-level', args: [...MOCHA, join(root, 'Datastore.mjs')], tests: 42 },
  {
    name: 'dwn-sdk-js',
    args: [...MOCHA, join(modules, '@tbd54566975/dwn-sdk-js/dist/esm/tests/*/*-level.spec.js')],
    tests: 69,
  },
  { name: 'y-leveldb', args: [join(modules, 'y-leveldb/dist/test.cjs')], tests: 6 },
]

/** IPFS publishes its suites as functions, and each store calls them like this. */
const ipfsSuite = (kind: string): string => `
  import { Level${kind} } from '${kind.toLowerCase()}-level'
  import { interface${kind}Tests } from 'interface-${kind.toLowerCase()}-tests'
  let stores = 0
  interface${kind}Tests({
    async setup() {
      const options = process.env.LEVEL_MODE === 'connect()' ? { compression: undefined } : {}
      const store = new Level${kind}('store-' + ++stores, options)
      await store.open()
      return store
    },
    teardown: (store) => store.close(),
  })`

/** Those suites take only `expect` from `aegir`, which is a very large toolchain. */
const AEGIR_CHAI = `
  const chai = require('chai').use(require('chai-as-promised')).use(require('dirty-chai'))
  chai.Assertion.addMethod('equalBytes', function (bytes) {
    chai.expect(Buffer.compare(this._obj, bytes)).to.equal(0)
  })
  exports.expect = chai.expect`

function write(path: string, text: string): void {
  mkdirSync(dirname(join(root, path)), { recursive: true })
  writeFileSync(join(root, path), text)
}

function replaceLevel(): void {
  const { packages } = JSON.parse(readFileSync(join(root, 'package-lock.json'), 'utf8'))
  for (const path of Object.keys(packages)) {
    if (path.endsWith('node_modules/level')) rmSync(join(root, path), { recursive: true })
  }
  const standIn = fileURLToPath(new URL('foreign/level.ts', import.meta.url))
  write('node_modules/level/index.js', `exports.Level = require(${JSON.stringify(standIn)}).Level`)
}

/** This process owns the shared directory, so a suite is its second process. */
const owner = open(join(root, 'shared'))
let cluster: LocalCluster | undefined

beforeAll(async () => {
  await install(root, PACKAGES, ['--ignore-scripts', '--legacy-peer-deps'])
  replaceLevel()
  write('node_modules/aegir/package.json', '{ "exports": { "./chai": "./chai.js" } }')
  write('node_modules/aegir/chai.js', AEGIR_CHAI)
  for (const kind of ['Blockstore', 'Datastore']) write(`${kind}.mjs`, ipfsSuite(kind))
  await owner.open()
  cluster = await LocalCluster.create({ directory: mkdtempSync(join(root, 'cluster-')) })
  await cluster.start()
}, 600_000)

afterAll(async () => {
  await Promise.all([owner.close(), cluster?.close()])
  rmSync(root, { recursive: true, force: true })
})

describe.each(SUITES)('$name', ({ name, args, tests }) => {
  test.each(['classic-level', 'open()', 'second process', 'connect()'])('passes on %s', async (mode) => {
    const cwd = scratchDirectory()
    const target = mode === 'connect()' ? cluster!.nodes[0]!.peerAddress : owner.location
    const env = { ...process.env, LEVEL_MODE: mode, LEVEL_TARGET: target, TMPDIR: cwd }
    const [error, output] = await new Promise<[Error | null, string]>((resolve) => {
      execFile(process.execPath, args, { cwd, env, timeout: 300_000 }, (failure, out) => resolve([failure, out]))
    })
    const passed = output.match(/^ok \d+ (?!.*# SKIP)|Success:/gm)?.length
    console.log(`${name} on ${mode}: ${passed} passed`)
    expect(error, output.replace(/^ok .*\n/gm, '')).toBeNull()
    expect(passed).toBeGreaterThanOrEqual(tests)
  })
})
