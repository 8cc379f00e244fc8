import { cpSync, readdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { join, posix } from 'node:path'
import { fileURLToPath } from 'node:url'
import { runInNewContext } from 'node:vm'
import { build } from 'rolldown'
import { expect, test } from 'vitest'
import { runScript } from './support/run-script.ts'
import { newNode, scratchDirectory } from './support/scratch.ts'

/** Tests the choice of LevelDB's binary, and the error if no binary fits. */
const inRepository = (path: string) => fileURLToPath(new URL(`../${path}`, import.meta.url))
const STOCK = inRepository('node_modules/classic-level')
const SCRIPT = 'deploy/build-checked-leveldb.mjs'
const COMPILE = /CONFIG_INVALID.*compile one with: node ".*deploy.build-checked-leveldb\.mjs"/

const OPEN = `
  const db = require(process.argv[1]).open(process.argv[2])
  db.open().then(() => db.close(), ({ cause }) => console.log(cause.code, cause.message))`

const PRINT_LOADS = `
  const { dlopen } = process
  process.dlopen = (addon, path, ...rest) => {
    const folder = /checked-level.(prebuilds|compiled)/.exec(path)?.[1]
    if (folder) console.log('loading', folder)
    return dlopen(addon, path, ...rest)
  }`

function copyOfPackage(): string {
  const root = scratchDirectory()
  const copy = join(root, 'cordillera')
  symlinkSync(inRepository('node_modules'), join(root, 'node_modules'), 'junction')
  for (const name of ['package.json', 'cordillera.js', 'dist/bin.js', 'dist/index.cjs', 'dist/bundle', SCRIPT])
    cpSync(inRepository(`packages/cordillera/${name}`), join(copy, name), { recursive: true })
  const level = join(copy, 'dist/checked-level')
  cpSync(inRepository('packages/cordillera/dist/checked-level'), level, { recursive: true })
  rmSync(join(level, 'compiled'), { recursive: true, force: true })
  return copy
}

/** A copy of the package in which stock binaries have taken the place of ours. */
function packageWithoutBinaries(): string {
  const copy = copyOfPackage()
  const prebuilds = join(copy, 'dist/checked-level/prebuilds')
  rmSync(prebuilds, { recursive: true })
  cpSync(join(STOCK, 'prebuilds'), prebuilds, { recursive: true })
  return copy
}

test('without its binary, the package names the command that compiles one, and takes no stock binary', async () => {
  const copy = packageWithoutBinaries()
  const env = { CLASSIC_LEVEL_PREBUILD: STOCK, CHECKED_LEVEL_PREBUILD: STOCK }
  expect((await runScript('--eval', [OPEN, copy, scratchDirectory()], env)).out).toMatch(COMPILE)

  const source = scratchDirectory()
  await runScript('--eval', ['new (require("classic-level").ClassicLevel)(process.argv[1]).put("a", "1")', source])
  const imported = await runScript(join(copy, 'cordillera.js'), ['import', source, '--data', scratchDirectory()], env)
  expect(imported.err).toMatch(COMPILE)
})

// A script stands in for the compiler. `nightly/runtimes.test.ts` uses a real one.
test.skipIf(process.platform !== 'linux')('--force compiles LevelDB, and no edited binary is ever loaded', async () => {
  const [copy, tools] = [copyOfPackage(), scratchDirectory()]
  const addon = join(
    STOCK,
    `prebuilds/linux-${process.arch}/classic-level${process.arch === 'x64' ? '' : '.armv8'}.node`,
  )
  const compiler = '#!/bin/sh\necho compiling && mkdir -p build/Release && cp "$ADDON" build/Release/classic_level.node'
  writeFileSync(join(tools, 'npm'), compiler, { mode: 0o755 })
  writeFileSync(join(tools, 'print-loads.cjs'), PRINT_LOADS)
  const env = {
    ADDON: addon,
    PATH: `${tools}:${process.env.PATH}`,
    NODE_OPTIONS: `--require "${tools}/print-loads.cjs"`,
  }
  const runBuild = (...args: string[]) => runScript(join(copy, SCRIPT), args, env)

  expect(await runBuild('--forced')).toMatchObject({ code: 2, out: '' })
  expect((await runBuild()).out).toMatch(/^loading prebuilds\nloading prebuilds\nLevelDB loads/)
  expect((await runBuild('--force')).out).toMatch(/^compiling\nloading compiled\nLevelDB loads/)
  const opened = await runScript('--eval', [OPEN, copy, scratchDirectory()], env)
  expect(opened).toEqual({ code: 0, out: 'loading compiled\n', err: '' })
})

test('connect() and the commands of a client need no binary', async () => {
  const copy = packageWithoutBinaries()
  const node = await newNode({ name: 'node', flags: ['--init'] })
  node.start()
  await node.waitUntilReady()
  const put = `const db = require(process.argv[1]).connect(process.argv[2]); db.put('a', '1').then(() => db.close())`
  expect(await runScript('--eval', [put, copy, node.peerAddress])).toMatchObject({ code: 0, err: '' })
  const { out } = await runScript(join(copy, 'cordillera.js'), ['kv', 'get', 'a', '--endpoint', node.url])
  expect(out.trim()).toBe('1')
})

test('a bundle beside stock binaries fails, and names the setting for the bundler', async () => {
  const root = scratchDirectory()
  symlinkSync(inRepository('node_modules'), join(root, 'node_modules'), 'junction')
  cpSync(join(STOCK, 'prebuilds'), join(root, 'prebuilds'), { recursive: true })
  await build({
    input: inRepository('packages/cordillera/dist/index.cjs'),
    platform: 'node',
    external: /^[@a-z](?!:[\\/])/,
    output: { dir: root, format: 'cjs', entryFileNames: 'bundle.cjs' },
  })
  const { out, err } = await runScript('--eval', [OPEN, join(root, 'bundle.cjs'), scratchDirectory()])
  expect(out + err).toMatch(/^CONFIG_INVALID.*--external:cordillera/)
})

test('each system gets its own binary, and each binary has a system', () => {
  const folder = inRepository('packages/cordillera/dist/checked-level')
  function binaryOf(platform: string, arch: string, { isAlpine = false } = {}): string {
    const module = { exports: '' }
    const dlopen = (addon: typeof module, path: string) => Object.assign(addon, { exports: path })
    runInNewContext(readFileSync(join(folder, 'binding.js'), 'utf8'), {
      module,
      __dirname: folder,
      process: { platform, arch, dlopen },
      require: () => ({ ...posix, existsSync: (path: string) => isAlpine && path === '/etc/alpine-release' }),
    })
    return module.exports.split('/prebuilds/')[1]!
  }
  expect(binaryOf('darwin', 'x64')).toBe(binaryOf('darwin', 'arm64'))
  const files = readdirSync(join(folder, 'prebuilds'), { recursive: true, encoding: 'utf8' })
  expect([
    binaryOf('android', 'arm64'),
    binaryOf('darwin', 'arm64'),
    binaryOf('linux', 'arm64'),
    binaryOf('linux', 'x64', { isAlpine: true }),
    binaryOf('linux', 'x64'),
    binaryOf('win32', 'x64'),
  ]).toEqual(
    files
      .filter((name) => /checked-level.*\.node$/.test(name))
      .map((name) => name.replace('\\', '/'))
      .sort(),
  )
})
