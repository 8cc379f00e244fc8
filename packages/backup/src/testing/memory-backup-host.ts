import { Buffer } from 'node:buffer'
import { crc32, gunzipSync, gzipSync } from 'node:zlib'
import { type Clock, CordilleraError, type Key, SeededRandom } from '@cordillera/base'
import type { BackupCodec, BackupFiles, BackupHost, ScratchMap } from '../host.js'

/** A host for tests. Every call ends within the turn, unless `onCall` waits. */
export class MemoryBackupHost implements BackupHost {
  readonly clock: Clock
  /** Null is a folder. Linked files share their buffer. */
  readonly paths = new Map<string, Buffer | null>()
  sizeBytes = Number.POSITIVE_INFINITY
  freeBytes = Number.POSITIVE_INFINITY
  readonly random = new SeededRandom(1)
  openScratches = 0
  readonly held = new Map<string, Buffer | null | undefined>()
  /** Runs before each call of `files`, and may fail or delay it. */
  onCall: (name: keyof BackupFiles, path: string) => unknown = () => {}
  readonly files: BackupFiles
  readonly codec: BackupCodec = {
    gzip: async (bytes) => gzipSync(bytes, { level: 1 }),
    gunzip: async (bytes, maxOutputLength) => gunzipSync(bytes, { maxOutputLength }),
    // Enough to tell the files of a test apart.
    sha256: async (bytes) => (crc32(bytes) * 2 ** 20 + (bytes.length % 2 ** 20)).toString(16).padStart(64, '0'),
  }

  constructor(clock: Clock) {
    this.clock = clock
    const calls = Object.entries(this.#calls()).map(([name, call]) => [
      name,
      async (path: string, ...rest: unknown[]) => {
        await this.onCall(name as keyof BackupFiles, path)
        return call(path, ...rest)
      },
    ])
    this.files = Object.fromEntries(calls)
  }

  async openScratch(): Promise<ScratchMap> {
    const values = new Map<Key, Uint8Array>()
    this.openScratches++
    return {
      write: async (entries) => {
        for (const [key, value] of entries) values.set(key, value)
      },
      read: async function* ({ start, end }) {
        const keys = [...values.keys()].filter((key) => key >= start && key < end).sort()
        while (keys.length > 0) yield keys.splice(0, 7).map((key) => values.get(key)!)
      },
      close: async () => {
        this.openScratches--
      },
    }
  }

  async holdOpen(paths: readonly string[]): Promise<() => Promise<void>> {
    for (const path of paths) this.held.set(path, this.paths.get(path))
    return async () => this.held.clear()
  }

  #calls(): BackupFiles {
    const { paths } = this
    const under = (folder: string) => [...paths].filter(([path]) => `${path}/`.startsWith(`${folder}/`))
    const need = (path: string): void => {
      if (!paths.has(path)) throw new CordilleraError('DISK_FAILED', { detail: `${path} does not exist` })
    }
    const parentOf = (path: string): string => path.slice(0, path.lastIndexOf('/'))
    return {
      list: async (folder) =>
        [...paths.keys()].filter((path) => parentOf(path) === folder).map((path) => path.slice(folder.length + 1)),
      read: async (path, bytesMax) => {
        const bytes = this.held.get(path) ?? paths.get(path)
        if (bytes === null || (bytes?.length ?? 0) > bytesMax) throw new CordilleraError('CORRUPT')
        return bytes
      },
      write: async (path, bytes) => {
        need(parentOf(path))
        paths.set(path, Buffer.from(bytes))
      },
      tryLink: async (from, to) => paths.has(from) && paths.set(to, paths.get(from)!).has(to),
      makeFolder: async (path) => {
        for (let folder = path; folder !== ''; folder = parentOf(folder)) paths.set(folder, null)
      },
      rename: async (from, to) => {
        need(from)
        for (const [path, bytes] of under(from)) {
          paths.delete(path)
          paths.set(to + path.slice(from.length), bytes)
        }
      },
      remove: async (folder) => {
        for (const [path] of under(folder)) {
          await this.onCall('remove', path)
          paths.delete(path)
        }
      },
      syncFolder: async (path) => need(path),
      measureVolume: async () => ({ sizeBytes: this.sizeBytes, freeBytes: this.freeBytes }),
    }
  }
}
