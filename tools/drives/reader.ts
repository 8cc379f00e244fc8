import { type CordilleraError, type OpenOptions, open } from 'cordillera'
import { valueFor } from './load.ts'

/** An application that gets every key of the scenario `bad-sector`, and prints the outcomes. */

export interface ReaderOptions {
  path: string
  keys: number
  valueBytes: number
  options: Pick<OpenOptions<string, Buffer>, 'acceptDamage'>
}

const { path, keys, valueBytes, options } = JSON.parse(process.argv[2]!) as ReaderOptions
const outcomes: Record<string, number> = {}
const count = (outcome: string) => (outcomes[outcome] = (outcomes[outcome] ?? 0) + 1)

const db = open<string, Buffer>(path, { valueEncoding: 'buffer', ...options })
await db.open().catch((error) => count(`open: ${(error.cause ?? error).code}`))
for (let number = 0; number < keys && db.status === 'open'; number++) {
  try {
    const value = await db.get(`key-${number}`)
    count(value === undefined ? 'missing' : value.equals(valueFor(number, valueBytes)) ? 'right' : 'wrong')
  } catch (error) {
    count((error as CordilleraError).code)
  }
}
await db.close().catch((error) => count(`close: ${(error.cause ?? error).code}`))
console.log(JSON.stringify(outcomes))
