import { execFile } from 'node:child_process'
import { cpSync, existsSync, mkdtempSync, readFileSync, realpathSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, relative } from 'node:path'
import { fileURLToPath, pathToFileURL } from 'node:url'
import { promisify } from 'node:util'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { checkCommand, checkTypes } from './support/check-installed.ts'
import { install, installPnpm, PNPM_FLAG } from './support/install-packed.ts'
import { scratchDirectory } from './support/scratch.ts'

/** Installs a git URL of the current files, committed or not. Needs npm's cache or the registry. */
const run = promisify(execFile)
const repository = fileURLToPath(new URL('..', import.meta.url))
const published = join(repository, 'packages/cordillera')
const { exports, dependencies, peerDependencies } = JSON.parse(readFileSync(join(published, 'package.json'), 'utf8'))
const ENTRY_POINTS = Object.keys(exports)
  .filter((path) => path !== './package.json')
  .map((path) => `cordillera${path.slice(1)}`)
const PEERS = Object.keys(peerDependencies)

const PROGRAM = `
  import { createRequire } from 'node:module'
  import { open } from 'cordillera'
  const require = createRequire(import.meta.url)
  for (const name of ${JSON.stringify(ENTRY_POINTS)}) {
    await import(name)
    require(name)
  }
  const db = open('embedded')
  await db.put('a', 'b')
  const addon = process.report.getReport().sharedObjects.find((path) => /level.*\\.node$/.test(path))
  console.log(JSON.stringify({ value: await db.get('a'), addon }))
  await db.close()`

const source = mkdtempSync(join(tmpdir(), 'cordillera-git-'))
const url = `git+${pathToFileURL(source)}`
const git = async (...args: string[]) => (await run('git', args, { cwd: source })).stdout.trim()

beforeAll(async () => {
  const { stdout } = await run('git', ['ls-files', '-z', '--cached', '--others', '--exclude-standard'], {
    cwd: repository,
  })
  for (const path of stdout.split('\0').filter((one) => one !== '' && existsSync(join(repository, one)))) {
    cpSync(join(repository, path), join(source, path))
  }
  await git('init', '--quiet')
  await git('add', '--all', '--force')
  await git(
    '-c',
    'user.name=test',
    '-c',
    'user.email=test@example.com',
    'commit',
    '--quiet',
    '--no-gpg-sign',
    '-m',
    'Test',
  )
})
afterAll(() => rmSync(source, { recursive: true, force: true }))

function runProgram(app: string) {
  writeFileSync(join(app, 'main.mjs'), PROGRAM)
  return run(process.execPath, ['main.mjs'], { cwd: app })
}

async function checkInstalled(app: string): Promise<void> {
  const installed = realpathSync(join(app, 'node_modules/cordillera'))
  const { value, addon } = JSON.parse((await runProgram(app)).stdout)
  expect(value).toBe('b')
  // The addon that it loaded must be our own, which verifies blocks.
  expect(relative(installed, addon)).toMatch(/^dist/)
  for (const path of [
    relative(installed, addon),
    'README.md',
    'docs/README.md',
    'deploy/Dockerfile',
    'examples/bank/bank.js',
  ]) {
    expect(readFileSync(join(installed, path)).equals(readFileSync(join(published, path))), path).toBe(true)
  }
  expect(existsSync(join(installed, 'packages'))).toBe(false)
  await checkTypes(app)
  await checkCommand(app)
}

test('npm installs the whole package, also for production', { timeout: 400_000 }, async () => {
  const app = scratchDirectory()
  await install(app, [url, ...PEERS], ['--omit=dev'])
  await checkInstalled(app)
})

test('a global installation is refused with the way that works', async () => {
  const prefix = scratchDirectory()
  await expect(install(prefix, [url], ['--global', '--prefix', prefix, '--loglevel=error'])).rejects.toThrow(
    'Run "npm pack URL"',
  )
})

test('without install scripts, the import and the command say what is missing', { tags: ['nightly'] }, async () => {
  const app = scratchDirectory()
  await install(app, [url], ['--ignore-scripts'])
  const advice = 'without --ignore-scripts'
  await expect(runProgram(app)).rejects.toThrow(advice)
  await expect(run(process.execPath, ['-e', 'require("cordillera")'], { cwd: app })).rejects.toThrow(advice)
  await expect(run(join(app, 'node_modules/.bin/cordillera'), ['--version'])).rejects.toThrow(advice)
})

test('in a checkout, the prepare script builds and changes nothing', async () => {
  await run('npm', ['run', 'prepare'], { cwd: source })
  await expect(run('npm', ['pack'], { cwd: source })).rejects.toThrow('npm pack --workspace cordillera')
  expect(await git('status', '--porcelain', '--ignored')).toBe('')
})

test('devEngines names no version of npm, which pnpm would have to download and verify', () => {
  const { devEngines } = JSON.parse(readFileSync(join(source, 'package.json'), 'utf8'))
  expect(devEngines.packageManager).toEqual({ name: 'npm' })
})

test('pnpm asks for approval, and then installs the whole package', {
  tags: ['nightly'],
  timeout: 400_000,
}, async () => {
  const pnpm = await installPnpm(scratchDirectory())
  const app = scratchDirectory()
  writeFileSync(join(app, 'package.json'), '{ "private": true }')
  const options = { cwd: app, env: { ...process.env, NODE_ENV: 'production', npm_config_loglevel: 'warn' } }
  // The checked calls import its types, and pnpm shows an application only its own dependencies.
  const level = `abstract-level@${dependencies['abstract-level']}`
  const add = () => run(pnpm, ['add', url, level, ...PEERS, PNPM_FLAG], options)
  const key = `cordillera@${url}#${await git('rev-parse', 'HEAD')}`
  await expect(add()).rejects.toMatchObject({ stderr: expect.stringContaining(key) })
  writeFileSync(join(app, 'pnpm-workspace.yaml'), `allowBuilds:\n  "${key}": true\n`)
  await add()
  await checkInstalled(app)
})
