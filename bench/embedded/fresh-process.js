import { existsSync, readFileSync } from 'node:fs'

/**
 * Prints a cost that only a new process shows.
 *
 * Usage: `node fresh-process.js PACKAGE DIRECTORY [ENTRIES]`
 *
 * Without entries, it prints the milliseconds from the import to the first durable put. Otherwise
 * it writes and iterates that many, and prints the peak memory in MiB.
 *
 * This file is JavaScript, because Node.js's type stripper would add 10 MiB to both sides.
 */
const [name = '', directory = '', count] = process.argv.slice(2)
const entries = count === undefined ? undefined : Number(count)
const BATCH = 10_000

const startedAt = performance.now()
/** @type {typeof import('classic-level')} */
const { ClassicLevel } = await import(name)
const db = new ClassicLevel(directory)
await db.put('first', 'value', { sync: true })
const startMs = performance.now() - startedAt
console.log(`${entries === undefined ? startMs : await peakMib(entries)}`)
await db.close()

/** @param {number} entries */
async function peakMib(entries) {
  let peak = 0
  const sample = () => {
    peak = Math.max(peak, usedMib())
  }
  setInterval(sample, 50).unref()
  /** @param {number} i */
  const put = (i) => ({
    type: /** @type {const} */ ('put'),
    key: `key:${`${(i * 7_919) % entries}`.padStart(11, '0')}`,
    value: 'v'.repeat(60),
  })
  for (let at = 0; at < entries; at += BATCH) {
    await db.batch(
      Array.from({ length: BATCH }, (_, i) => put(at + i)),
      { sync: true },
    )
  }
  for await (const _ of db.iterator());
  sample()
  return peak
}

/** On Linux, leaves out LevelDB's mapped files, which the kernel can drop at any time. */
function usedMib() {
  if (!existsSync('/proc/self/status')) return process.memoryUsage.rss() / 2 ** 20
  return Number(/RssAnon:\s+(\d+)/.exec(readFileSync('/proc/self/status', 'utf8'))?.[1]) / 1024
}
