import { mkdirSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { dirname, join, sep } from 'node:path'
import { brotliCompressSync, brotliDecompressSync, constants } from 'node:zlib'
import { packTar, type TarEntry, unpackTar } from 'modern-tar'
import { ROOT } from '../paths.ts'

/** Holds `VERSION.tar.br` for each release. Unlike gzip, Brotli leaves nothing of the logs' zeros. */
export const ARCHIVES = new URL('test/testdata/', ROOT)
/** Holds `FEATURE/VERSION.tar.br`, for data that those archives lack. */
export const FEATURE_ARCHIVES = new URL('features/', ARCHIVES)

/** The reserve is ballast, and the others describe the machine. No release needs them to open. */
const LEFT_OUT = /\/(?:reserved-space|(?:run|owner-lock)\/.*|state\/LOG(?:\.old)?)$/

/** Reads the files below `root/folder`, and names them relative to `root`. */
export function readFolder(root: string, folder: string): Map<string, Buffer> {
  const names = readdirSync(join(root, folder), { recursive: true, encoding: 'utf8' })
    .map((name) => `${folder}/${name.replaceAll(sep, '/')}`)
    .filter((name) => !LEFT_OUT.test(name) && statSync(join(root, name)).isFile())
  return new Map(names.sort().map((name) => [name, readFileSync(join(root, name))]))
}

export async function writeArchive(archive: URL, files: ReadonlyMap<string, Buffer>): Promise<void> {
  const entries = [...files].map(([name, body]): TarEntry => ({ header: { name, size: body.length }, body }))
  const params = { [constants.BROTLI_PARAM_QUALITY]: 9, [constants.BROTLI_PARAM_LGWIN]: 24 }
  writeFileSync(archive, brotliCompressSync(await packTar(entries), { params }))
}

export async function extractArchive(archive: URL, root: string): Promise<void> {
  const entries = await unpackTar(brotliDecompressSync(readFileSync(archive)))
  writeFiles(root, new Map(entries.map(({ header, data }) => [header.name, data ?? new Uint8Array()])))
}

export function writeFiles(root: string, files: ReadonlyMap<string, Uint8Array>): void {
  for (const [name, bytes] of files) {
    mkdirSync(dirname(join(root, name)), { recursive: true })
    writeFileSync(join(root, name), bytes)
  }
}
