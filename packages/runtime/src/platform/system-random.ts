import { Buffer } from 'node:buffer'
import { closeSync, openSync, readSync } from 'node:fs'
import { SeededRandom } from '@cordillera/base'

const SEED_BYTES = 6

export function systemRandom(): SeededRandom {
  const seed = tryReadDevice() ?? process.getBuiltinModule('node:crypto').randomBytes(SEED_BYTES)
  return new SeededRandom(seed.readUIntLE(0, SEED_BYTES))
}

/** Saves `open()` the milliseconds that `node:crypto` takes to load. */
function tryReadDevice(): Buffer | undefined {
  if (process.platform === 'win32') return undefined
  let fd: number | undefined
  try {
    fd = openSync('/dev/urandom', 'r')
    const bytes = Buffer.alloc(SEED_BYTES)
    return readSync(fd, bytes) === SEED_BYTES ? bytes : undefined
  } catch {
    return undefined
  } finally {
    if (fd !== undefined) closeSync(fd)
  }
}
