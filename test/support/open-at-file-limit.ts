import { closeSync, openSync } from 'node:fs'
import { devNull } from 'node:os'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { type CordilleraError, open } from 'cordillera'

// Opens and closes with ever more free file descriptors, and prints the distinct outcomes.
// Usage: `node open-at-file-limit.ts DIRECTORY`

/** Takes all descriptors but `left`, and returns the function that frees them. */
function takeAllBut(left: number) {
  const taken: number[] = []
  try {
    for (;;) taken.push(openSync(devNull, 'r'))
  } catch {}
  for (const descriptor of taken.splice(0, left)) closeSync(descriptor)
  return () => taken.map(closeSync).length
}

const outcomes = new Set<string>()
const old = open(join(process.argv[2]!, 'old'))
await old.put('a', '1')
await old.close()
const freeAtFirst = takeAllBut(0)()
for (let left = 0; left <= 36; left++) {
  for (const location of [old.location, join(process.argv[2]!, `new-${left}`)]) {
    const free = takeAllBut(left)
    const db = open(location)
    outcomes.add(
      await db.open().then(
        () => 'opened',
        ({ cause }: { cause: CordilleraError }) => cause.code,
      ),
    )
    await db.close()
    free()
    // A last sync of the directory may outlast `close()`. A leak makes the test time out.
    while (takeAllBut(0)() < freeAtFirst) await pause(10)
  }
}

await old.open()
await old.put('b', '2')
const free = takeAllBut(0)
await old.close()
free()
await old.open()
console.log(...outcomes, ...(await old.getMany(['a', 'b'])))
await old.close()
