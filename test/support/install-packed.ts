import { execFile } from 'node:child_process'
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'

const run = promisify(execFile)
const repository = fileURLToPath(new URL('../..', import.meta.url))

/** Makes `app` a project that has installed `packages`. Needs npm's cache or the registry. */
export async function install(app: string, packages: readonly string[], flags: readonly string[]): Promise<void> {
  mkdirSync(app, { recursive: true })
  writeFileSync(join(app, 'package.json'), '{ "private": true }')
  await run('npm', ['install', '--prefer-offline', '--no-audit', '--no-fund', ...flags, ...packages], { cwd: app })
}

/** The flag that the guide gives to `pnpm add`. */
export const PNPM_FLAG = /^pnpm add \S+ (.+)$/m
  .exec(readFileSync(join(repository, 'packages/cordillera/docs/README.md'), 'utf8'))![1]!
  .replaceAll("'", '')

/** Installs the latest pnpm in `folder`, and returns the path of its command. */
export async function installPnpm(folder: string): Promise<string> {
  await install(folder, ['pnpm@latest'], ['--prefer-offline=false'])
  return join(folder, 'node_modules/.bin/pnpm')
}

/**
 * Runs `npm pack`, and returns the path of its file in a hidden folder of `app`. It packs the
 * existing build, because a new one would replace files that other tests are running.
 */
export async function pack(app: string): Promise<string> {
  const packs = join(app, '.packs')
  mkdirSync(packs, { recursive: true })
  const flags = ['--workspace=cordillera', '--ignore-scripts', '--silent', '--pack-destination', packs]
  await run('npm', ['pack', ...flags], { cwd: repository })
  return join(packs, readdirSync(packs)[0]!)
}

/** Installs the package as a user would install a release. Returns the path of the packed file. */
export async function installPacked(app: string): Promise<string> {
  const tarball = await pack(app)
  await install(app, [tarball], ['--engine-strict'])
  return tarball
}
