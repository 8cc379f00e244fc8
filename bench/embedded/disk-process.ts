import { KEY_KINDS } from '../support/keys.ts'
import { requestedBytes, writtenBytes } from '../support/usage.ts'
import { type ValueKind, valuePool } from '../support/values.ts'

/**
 * Usage: `node disk-process.ts PACKAGE DIRECTORY [VALUE_KIND ENTRIES]`
 *
 * With entries, it writes that many in key order, and prints a {@link Load} as JSON. Otherwise it
 * prints the bytes read from opening the database to the first get.
 */
const [name = '', directory = '', kind, count] = process.argv.slice(2)
const BATCH = 500

/** The time and the bytes written, from the import of the package until the database is closed. */
export interface Load {
  seconds: number
  written: number
}

const startMs = performance.now()
const { ClassicLevel }: typeof import('classic-level') = await import(name)
const readBefore = requestedBytes(process.pid)
const db = new ClassicLevel<string, Buffer>(directory, { valueEncoding: 'buffer' })
console.log(JSON.stringify(await (count === undefined ? reopen() : load(Number(count)))))

async function load(entries: number): Promise<Load> {
  const { valueAt } = valuePool(kind as ValueKind)
  const put = (i: number) => ({ type: 'put' as const, key: KEY_KINDS.user(i), value: valueAt(i) })
  for (let at = 0; at < entries; at += BATCH) {
    const operations = Array.from({ length: Math.min(BATCH, entries - at) }, (_, i) => put(at + i))
    await db.batch(operations, { sync: true })
  }
  await db.close()
  return { seconds: (performance.now() - startMs) / 1_000, written: writtenBytes(process.pid) }
}

async function reopen() {
  if ((await db.get(KEY_KINDS.user(0))) === undefined) throw new Error('A value is missing.')
  const bytes = requestedBytes(process.pid) - readBefore
  await db.close()
  return bytes
}
