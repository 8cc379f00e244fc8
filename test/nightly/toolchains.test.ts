import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { cpSync, mkdirSync, mkdtempSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { freePorts } from '../../tools/local-cluster.ts'
import { eventually } from '../support/eventually.ts'
import { install, installPacked } from '../support/install-packed.ts'
import { afterTest, scratchDirectory } from '../support/scratch.ts'

/** Uses the packed packages with the tools that applications are built and tested with. */
const TOOLS = [
  '@types/node@26.6.13',
  'esbuild@0.28.2',
  'jest@30.5.2',
  'typescript@5.9.3',
  'webpack@5.114.6',
  '@vercel/ncc@0.45.0',
  'next@16.5.3',
  'react@19.3.1',
  'react-dom@19.3.1',
]

const root = mkdtempSync(join(tmpdir(), 'cordillera-toolchains-'))
const tools = join(root, 'tools')
const app = join(tools, 'app')
/** Has the package, and none of the tools. */
const deployed = join(root, 'deployed')
/** Has only `classic-level`, which release 0.1.0 told users to keep external. */
const outdated = join(root, 'outdated')

beforeAll(async () => {
  await install(tools, TOOLS, ['--ignore-scripts'])
  await install(deployed, [await installPacked(app)], [])
  await install(outdated, ['classic-level@3'], [])
}, 600_000)
afterAll(() => rmSync(root, { recursive: true, force: true }))

const env = { ...process.env, NEXT_TELEMETRY_DISABLED: '1' }

function run(command: string, args: readonly string[], cwd = app): string {
  const path = command === 'node' ? process.execPath : join(tools, 'node_modules/.bin', command)
  const { status, stdout, stderr } = spawnSync(path, args, { cwd, env, encoding: 'utf8', timeout: 200_000 })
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

function esbuild(external: string, outfile: string, ...flags: string[]): string {
  run('esbuild', [
    'main.mjs',
    '--bundle',
    '--platform=node',
    `--external:${external}`,
    `--outfile=${outfile}`,
    ...flags,
  ])
  return outfile
}

/** Each bundles `main.mjs` into a folder without the package `external`, and returns the bundle's path. */
const BUNDLERS: Record<string, (external: string, folder: string) => string> = {
  esbuild: (external, folder) => esbuild(external, join(folder, 'out.cjs'), '--minify'),
  'esbuild for ES modules': (external, folder) => {
    const banner = external === 'cordillera' ? [] : [`--banner:js=${BANNER}`]
    return esbuild(external, join(folder, 'out.mjs'), '--format=esm', ...banner)
  },
  ncc: (external, folder) => {
    const externals = [external, `${external}/simulate`].flatMap((name) => ['--external', name])
    run('ncc', ['build', 'main.mjs', ...externals, '--out', join(folder, 'ncc')])
    return join(folder, 'ncc/index.mjs')
  },
  webpack: (external, folder) => {
    const config = String.raw`{
      mode: 'production', entry: './main.mjs', optimization: { minimize: false },
      target: 'node', externalsType: 'commonjs', externals: /^${external}(\/.*)?$/,
    }`
    const report = "(error, stats) => console.log(error ?? stats.toString('errors-only'))"
    expect(run('node', ['-e', `require('webpack')(${config}, ${report})`]).trim()).toBe('')
    cpSync(join(app, 'dist'), folder, { recursive: true })
    return join(folder, 'main.js')
  },
}

test.each(Object.entries(BUNDLERS))('%s bundles an application', async (_, bundle) => {
  await writeProgram('main.mjs', "import * as simulate from 'cordillera/simulate'\nglobalThis.subpath = simulate")
  const path = bundle('cordillera', deployed)
  expect(statSync(path).size, 'no part of the package is in the bundle').toBeLessThan(50_000)
  expect(run('node', [path], deployed)).toBe('it works\n')
})

test.each(Object.entries(BUNDLERS))('%s with the setting of release 0.1.0 names the new one', async (_, bundle) => {
  await writeProgram('main.mjs')
  const path = bundle('classic-level', outdated)
  const { status, stderr } = spawnSync(process.execPath, [path], { cwd: outdated, encoding: 'utf8' })
  expect(status).toBe(1)
  expect(stderr).toMatch(/^ +cause: .*Keep "cordillera" external/m)
})

test('Next.js traces the addon into a standalone server', async () => {
  const config = { serverExternalPackages: ['cordillera'], output: 'standalone', outputFileTracingRoot: tools }
  writeFileSync(join(app, 'next.config.js'), `module.exports = ${JSON.stringify(config)}`)
  mkdirSync(join(app, 'app'))
  const handler = 'export const POST = async () => new Response(await main())'
  writeFileSync(
    join(app, 'app/route.js'),
    [`import ${NAMES} from 'cordillera'`, await mainFunction(), handler].join('\n'),
  )
  run('next', ['build'])

  const standalone = scratchDirectory()
  cpSync(join(app, '.next/standalone'), standalone, { recursive: true, verbatimSymlinks: true })
  rmSync(join(app, '.next'), { recursive: true })
  const [port] = await freePorts(1)
  const server = spawn(process.execPath, [join(standalone, 'app/server.js')], {
    env: { ...env, HOSTNAME: '127.0.0.1', PORT: String(port) },
    stdio: ['ignore', 'ignore', 'inherit'],
  })
  const exited = once(server, 'exit')
  afterTest(async () => {
    server.kill('SIGKILL')
    await exited
  })
  const response = await eventually('the server answers', () => fetch(`http://127.0.0.1:${port}`, { method: 'POST' }))
  expect(await response.text()).toBe('it works')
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
