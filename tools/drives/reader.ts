import { open } from 'cordillera'
import { valueFor } from './load.js'

/** An application that gets every key of the scenario `bad-sector`, and prints the outcomes. */

const { path, keys, valueBytes, options } = JSON.parse(process.argv[2])
const outcomes = {}
const count = (outcome) => (outcomes[outcome] = (outcomes[outcome] ?? 0) + 1)

/** @type {import('cordillera').Cordillera<string, Buffer>} */
const db = open(path, { valueEncoding: 'buffer', ...options })
await db.open().catch((error) => count(`open: ${(error.cause ?? error).code}`))
for (let number = 0; number < keys && db.status === 'open'; number++) {
  try {
    const value = await db.get(`key-${number}`)
    count(value === undefined ? 'missing' : value.equals(valueFor(number, valueBytes)) ? 'right' : 'wrong')
  } catch (error) {
    count(error.code)
  }
}
await db.close().catch((error) => count(`close: ${(error.cause ?? error).code}`))
console.log(JSON.stringify(outcomes))
