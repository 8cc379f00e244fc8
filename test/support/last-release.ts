import { execFile } from 'node:child_process'
import { existsSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { ROOT } from '../../tools/paths.ts'

/** The release that users upgrade from. */
export const LAST_RELEASE = { version: '0.2.0', commit: '7592c430', protocol: 2 }

export interface Build {
  readonly version: string
  /** The script of the command `cordillera`. */
  readonly bin: string
  /** The module that `import 'cordillera'` loads. */
  readonly library: string
}

const run = promisify(execFile)

/** Finds the programs of a built checkout. */
export async function buildIn(checkout: string): Promise<Build> {
  const dist = resolve(checkout, 'packages/cordillera/dist')
  const bin = join(dist, 'bin.js')
  if (!existsSync(bin)) throw new Error(`${bin} does not exist. Run "npm ci && npm run build" in that checkout.`)
  const { stdout } = await run(process.execPath, [bin, '--version'])
  return { version: stdout.trim(), bin, library: join(dist, 'index.js') }
}

/** Builds the last release from the git history, with its own lockfile, in an empty directory. */
export async function buildLastRelease(directory: string): Promise<Build> {
  const { commit } = LAST_RELEASE
  const archive = join(directory, 'release.tar')
  await run('git', ['archive', '--output', archive, commit], { cwd: fileURLToPath(ROOT) }).catch((cause) => {
    throw new Error(`git cannot read the commit ${commit}. In a shallow clone, run "git fetch --unshallow".`, { cause })
  })
  await run('tar', ['--extract', '--file', archive], { cwd: directory })
  await run('npm', ['ci', '--prefer-offline', '--no-audit', '--no-fund'], { cwd: directory })
  await run('npm', ['run', 'build'], { cwd: directory })
  return buildIn(directory)
}
