import { mkdirSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { dirname, join, sep } from 'node:path'
import { gunzipSync, gzipSync } from 'node:zlib'
import { packTar, type TarEntry, unpackTar } from 'modern-tar'
import { ROOT } from '../paths.js'

/** Holds `VERSION.tar.gz` for each release. Compression removes the zeros of the log files. */
export const ARCHIVES = new URL('test/testdata/', ROOT)

/** The reserve is ballast, and the others describe the machine. No release needs them to open. */
const LEFT_OUT = /\/(?:reserved-space|run\/.*|state\/LOG(?:\.old)?)$/

/** Reads the files below `root/folder`, and names them relative to `root`. */
export function readFolder(root: string, folder: string): Map<string, Buffer> {
  const names = readdirSync(join(root, folder), { recursive: true, encoding: 'utf8' })
    .map((name) => `${folder}/${name.replaceAll(sep, '/')}`)
    .filter((name) => !LEFT_OUT.test(name) && statSync(join(root, name)).isFile())
  return new Map(names.sort().map((name) => [name, readFileSync(join(root, name))]))
}

export async function writeArchive(archive: URL, files: ReadonlyMap<string, Buffer>): Promise<void> {
  const entries = [...files].map(([name, body]): TarEntry => ({ header: { name, size: body.length }, body }))
  writeFileSync(archive, gzipSync(await packTar(entries), { level: 9 }))
}

export async function extractArchive(archive: URL, directory: string): Promise<void> {
  for (const { header, data = '' } of await unpackTar(gunzipSync(readFileSync(archive)))) {
    const path = join(directory, header.name)
    mkdirSync(dirname(path), { recursive: true })
    writeFileSync(path, data)
  }
}
