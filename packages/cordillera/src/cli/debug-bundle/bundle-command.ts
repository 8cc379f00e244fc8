import { open } from 'node:fs/promises'
import { gzipSync } from 'node:zlib'
import { duration, escapeControls, loadLazily } from '@cordillera/base'
import { invalidConfig, messageOf, parseValue } from '@cordillera/runtime'
import type { CommandContext } from '../command-context.js'

export async function debugBundle({ client, args, flags, print }: CommandContext): Promise<void> {
  const profileMs = flags.profile === undefined ? undefined : shortDuration('--profile', flags.profile)
  const timeoutMs = shortDuration('--timeout', flags.timeout)
  const [{ DebugBundle }, { packTar }] = await Promise.all([
    loadLazily(() => import('./debug-bundle.js')),
    loadLazily(() => import('modern-tar')),
  ])
  const bundle = new DebugBundle(client, { withKeys: flags.withKeys === true, profileMs, timeoutMs })
  await bundle.collect()

  const folder = `cordillera-debug-${new Date().toISOString().replace(/[-:]|\.\d+/g, '')}`
  const entries = [...bundle.files.keys()].sort().map((name) => {
    const body = Buffer.from(escapeControls(bundle.files.get(name)!))
    return { header: { name: `${folder}/${name}`, size: body.length }, body }
  })
  const file = args[0] ?? `${folder}.tar.gz`
  await writePrivately(file, gzipSync(await packTar(entries))).catch((cause) => {
    throw invalidConfig(`cannot write ${file}: ${messageOf(cause)}`, cause)
  })
  const { missing } = bundle
  print({ file, missing }, `${missing.map((line) => `missing ${line}\n`).join('')}wrote ${file}\n`)
}

function shortDuration(flag: string, text: string | boolean | undefined): number {
  return parseValue(flag, String(text), duration({ bareUnit: 's', min: 1, max: 60_000 }))
}

/** The mode of `open` does not apply to a file that exists. */
async function writePrivately(path: string, content: Uint8Array): Promise<void> {
  const file = await open(path, 'w', 0o600)
  try {
    const stats = await file.stat()
    if (stats.isFile() && stats.mode & 0o077) await file.chmod(0o600).catch(() => undefined)
    await file.writeFile(content)
  } finally {
    await file.close()
  }
}
