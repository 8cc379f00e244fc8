import { join } from 'node:path'
import { median } from '../support/summary.ts'

/**
 * Does what a test suite does: it opens a new database, writes once and closes it, again and again.
 * Prints the median milliseconds of one such start.
 *
 * Usage: `node many-starts.ts PACKAGE DIRECTORY STARTS`
 */
const [name = '', directory = '', starts] = process.argv.slice(2)
const { ClassicLevel }: typeof import('classic-level') = await import(name)
const times: number[] = []
for (let start = 0; start < Number(starts); start++) {
  const startedAt = performance.now()
  const db = new ClassicLevel(join(directory, `${start}`))
  await db.put('first', 'value', { sync: true })
  await db.close()
  times.push(performance.now() - startedAt)
}
console.log(`${median(times)}`)
