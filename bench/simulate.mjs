import { setTimeout } from 'node:timers/promises'
import { simulate } from 'cordillera/simulate'
import { readFlags } from './support/flags.mjs'

/** Measures how fast `cordillera/simulate` runs. It uses CPU time, which other work does not affect. */
const flags = readFlags('simulate', {
  seeds: { help: 'seeds for each row', default: 10, quick: 1 },
  seconds: { help: 'virtual seconds for each seed', default: 500, quick: 50 },
})
const CALM_GOAL = 1_000

const idle = () => setTimeout(flags.seconds * 1_000)
async function putEverySecond(db) {
  for (const endMs = Date.now() + flags.seconds * 1_000; Date.now() < endMs; await setTimeout(1_000)) {
    await db.put('key', 'value').catch(() => {}) // Long outages fail calls.
  }
}
/** @type {[name: string, options: object, run: (db: any) => Promise<unknown>][]} */
const ROWS = [
  ['calm, idle client', { faults: [] }, idle],
  ['calm, a put per second', { faults: [] }, putEverySecond],
  ['all faults, a put per second', {}, putEverySecond],
]

console.log('3 nodes, 4 ranges             virtual s per CPU s   per real s')
for (const [name, options, work] of ROWS) {
  let virtualMs = 0
  const [cpuBefore, beganMs] = [process.cpuUsage(), performance.now()]
  await simulate({ ...options, seeds: `1..${flags.seeds}`, timeoutMs: 2 ** 40 }, async (sim) => {
    const startMs = Date.now()
    await work(sim.connect())
    virtualMs += Date.now() - startMs
  })
  const { user, system } = process.cpuUsage(cpuBefore)
  const rates = [(user + system) / 1_000, performance.now() - beganMs].map((ms) => (virtualMs / ms).toFixed(0))
  const goal = work === idle ? `   goal: ${CALM_GOAL}` : ''
  console.log(`${name.padEnd(30)}${rates[0].padStart(19)}${rates[1].padStart(13)}${goal}`)
}
