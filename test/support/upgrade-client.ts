// Writes and reads through `connect()`, and reports each round to the parent. Any failed request
// or wrong value ends the process.
import { setTimeout as pause } from 'node:timers/promises'
import { connect } from 'cordillera'

const db = connect(process.argv.slice(2))
const keys = [...'0369cfmsz'].map((first) => `${first}-${process.pid}`)
for (let round = 1; process.connected; round++) {
  const value = `${round}`
  if (round % 2 === 0) await Promise.all(keys.map((key) => db.put(key, value)))
  else await db.batch(keys.map((key) => ({ type: 'put', key, value })))
  const found = await db.getMany(keys)
  if (found.some((one) => one !== value)) throw new Error(`round ${round} read ${found}`)
  if (process.connected) process.send?.(round)
  // Without a pause, the clients take all CPU time from the nodes that are restarting.
  if (process.env.TEST_FULL_SIZE === undefined) await pause(100)
}
await db.close()
