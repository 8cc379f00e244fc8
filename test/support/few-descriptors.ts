import { closeSync, openSync } from 'node:fs'
import { devNull } from 'node:os'
import { setTimeout as pause } from 'node:timers/promises'
import { open } from 'cordillera'

// Runs out of file descriptors while writing. Usage: `node few-descriptors.ts DIRECTORY`

const db = open<string, Buffer>(process.argv[2]!, { valueEncoding: 'buffer' })
const value = Buffer.alloc(1 << 20, 7)
// Let the log prepare a spare segment, so that the state database hits the limit first.
for (let i = 0; i < 30; i++) await db.put(`before ${i}`, value)
// Nothing can hold back a compaction that LevelDB has already begun.
await db.compactRange({ prefix: 'before' })

const taken: number[] = []
try {
  for (;;) taken.push(openSync(devNull, 'r'))
} catch {
  console.log('no descriptor is left')
}
let done = 0
const puts = Array.from({ length: 60 }, async (_, i) => {
  await db.put(`after ${i}`, value)
  done++
})
const all = Promise.all(puts)
for (let before = -1; before !== done; await pause(500)) before = done
for (const descriptor of taken) closeSync(descriptor)
await all
const last = await db.get('after 59')
await db.close()
console.log(`${done} written, ${last!.length} bytes read`)
