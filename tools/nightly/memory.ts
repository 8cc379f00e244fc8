import { mkdtempDisposableSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { open } from 'cordillera'

/**
 * Checks that memory does not grow with the data. Writes ten million entries through `open()`, and
 * measures the live buffers after each million. A million takes about a minute on two cores.
 *
 * Usage, after a build: `node tools/nightly/memory.ts [MILLIONS]`
 */
const BUFFERS_MIB_MAX = 200
const BATCH = 500
const millions = Number(process.argv[2] ?? 10)

setFlagsFromString('--expose-gc')
const collect: () => void = runInNewContext('gc')
using directory = mkdtempDisposableSync(join(tmpdir(), 'cordillera-memory-'))
await using db = open<string, Buffer>(join(directory.path, 'data'), { valueEncoding: 'buffer' })
const value = Buffer.alloc(256, 'x')
let written = 0
let mostMib = 0

async function writeBatch(from: number) {
  const operations = Array.from({ length: BATCH }, (_, i) => {
    const n = from + i
    const key = `${(Math.imul(n, 2_654_435_761) >>> 0).toString(16)}-${n}`
    return { type: 'put' as const, key, value }
  })
  await db.batch(operations)
}

for (let million = 1; million <= millions; million++) {
  const worker = async () => {
    while (written < million * 1e6) {
      const from = written
      written += BATCH
      await writeBatch(from)
    }
  }
  await Promise.all(Array.from({ length: 16 }, worker))
  collect()
  const mib = process.memoryUsage().arrayBuffers / 2 ** 20
  mostMib = Math.max(mostMib, mib)
  console.log(`${million} million entries written, ${mib.toFixed()} MiB of buffers held`)
}
if (mostMib > BUFFERS_MIB_MAX) {
  console.error(`Live buffers exceeded the limit of ${BUFFERS_MIB_MAX} MiB.`)
  process.exitCode = 1
}
