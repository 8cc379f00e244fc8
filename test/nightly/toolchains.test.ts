import { spawnSync } from 'node:child_process'
import { cpSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { freePorts } from '../../tools/local-cluster.js'
import { install, installPacked } from '../support/install-packed.js'
import { scratchDirectory } from '../support/scratch.js'

/** Uses the packed packages with the tools that applications are built and tested with. */
const TOOLS = ['@types/node@20.19.43', 'esbuild@0.28.2', 'jest@30.5.2', 'typescript@5.9.3', 'webpack@5.114.2']

const root = mkdtempSync(join(tmpdir(), 'cordillera-toolchains-'))
const tools = join(root, 'tools')
const app = join(tools, 'app')
/** Has only the native addon, which no bundle can contain. */
const deployed = join(root, 'deployed')

beforeAll(async () => {
  await install(tools, TOOLS, ['--ignore-scripts'])
  await installPacked(app)
  await install(deployed, ['classic-level@3'], [])
}, 600_000)
afterAll(() => rmSync(root, { recursive: true, force: true }))

function run(command: string, args: readonly string[], cwd = app): string {
  const path = command === 'node' ? process.execPath : join(tools, 'node_modules/.bin', command)
  const { status, stdout, stderr } = spawnSync(path, args, { cwd, encoding: 'utf8', timeout: 200_000 })
  expect(status, stdout + stderr).toBe(0)
  return stdout + stderr
}

const NAMES = '{ ClassicLevel, connect, open }'

/**
 * A function that uses a standalone node, a cluster member and a client. It is valid TypeScript
 * too.
 */
async function mainFunction(): Promise<string> {
  const [peer, http] = (await freePorts(2)).map((port) => `127.0.0.1:${port}`)
  return `async function main() {
    const db = new ClassicLevel(${JSON.stringify(scratchDirectory())}, { cacheSize: 8 << 20, compression: false })
    await db.open()
    await db.put('a', 'it', { sync: true, ttl: 600000 })
    await db.batch([{ type: 'del', key: 'b' }], { sync: true })
    const words = await db.values({ fillCache: false, highWaterMarkBytes: 1000 }).all()
    await db.close()
    const node = open(db.location, { peer: '${peer}', http: '${http}', logLevel: 'error' })
    await node.open()
    const client = connect('${peer}')
    await client.open()
    await client.put('b', 'works')
    words.push(await (await fetch('http://${http}/v1/kv/b')).text())
    await client.close()
    await node.close()
    return words.join(' ')
  }`
}

async function writeProgram(name: string, more = ''): Promise<void> {
  const lines = [`import ${NAMES} from 'cordillera'`, await mainFunction(), 'main().then(console.log)', more]
  writeFileSync(join(app, name), lines.join('\n'))
}

const BANNER = "import { createRequire } from 'node:module'; const require = createRequire(import.meta.url);"

test.each([
  ['out.cjs', ['--minify']],
  ['out.mjs', ['--format=esm', `--banner:js=${BANNER}`]],
])('esbuild bundles an application as %s', async (name, flags) => {
  await writeProgram('main.mjs')
  const outfile = `--outfile=${join(deployed, name)}`
  run('esbuild', ['main.mjs', '--bundle', '--platform=node', '--external:classic-level', outfile, ...flags])
  expect(run('node', [name], deployed)).toBe('it works\n')
})

test('webpack bundles an application', async () => {
  await writeProgram('main.mjs')
  const config = {
    mode: 'production',
    target: 'node',
    entry: './main.mjs',
    externals: { 'classic-level': 'commonjs classic-level' },
    optimization: { minimize: false },
  }
  const report = "(error, stats) => console.log(error ?? stats.toString('errors-only'))"
  expect(run('node', ['-e', `require('webpack')(${JSON.stringify(config)}, ${report})`]).trim()).toBe('')
  cpSync(join(app, 'dist'), deployed, { recursive: true })
  expect(run('node', ['main.js'], deployed)).toBe('it works\n')
})

test.each([
  ['commonjs', 'node10', 'main.ts'],
  ['node16', 'node16', 'main.ts'],
  ['nodenext', 'nodenext', 'main.mts'],
])('TypeScript compiles with module %s and resolution %s', async (module, resolution, name) => {
  await writeProgram(name, "// @ts-expect-error\nexport const wrong = (db: ClassicLevel) => db.put('a')")
  const flags = ['--module', module, '--moduleResolution', resolution, '--target', 'es2022', '--types', 'node']
  run('tsc', [name, '--strict', '--lib', 'es2022', ...flags])
  expect(run('node', [name.replace('ts', 'js')])).toBe('it works\n')
})

/** Fastify cannot start or stop while `queueMicrotask` and `process.nextTick` are fake. */
function withRealTimersForHttp(main: string): string {
  return main.replace(/await node\.\w+\(\)/g, 'jest.useRealTimers(); $&; jest.useFakeTimers()')
}

test('Jest needs no configuration, even with fake timers', async () => {
  const load = `const ${NAMES} = require('cordillera')`
  const fake = 'jest.useFakeTimers()'
  const check = "test('works', async () => expect(await main()).toBe('it works'), 60000)"
  for (const [name, start] of Object.entries({ plain: [load], after: [load, fake], before: [fake, load] })) {
    const main = await mainFunction()
    writeFileSync(
      join(app, `${name}.test.js`),
      [...start, name === 'plain' ? main : withRealTimersForHttp(main), check].join('\n'),
    )
  }
  const output = run('jest', [])
  expect(output).toMatch(/Tests: +3 passed/)
  expect(output).not.toMatch(/did not exit|torn down/)
})
