/** `node bank.test.js` passes. `node bank.test.js --bug` finds a seed that loses money. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setTimeout } from 'node:timers/promises'
import { simulate } from 'cordillera/simulate'
import * as bank from './bank.js'

const transfer = process.argv.includes('--bug') ? bank.transferWithoutTransaction : bank.transfer

async function runWorker(db) {
  for (;;) {
    const [from, to] = Math.random() < 0.5 ? ['ada', 'grace'] : ['grace', 'ada']
    await transfer(db, from, to, 5)
  }
}

test('no money is lost when workers die', () =>
  simulate(async (sim) => {
    const db = sim.connect({ valueEncoding: 'json' })
    await db.batch([
      { type: 'put', key: 'ada', value: 100 },
      { type: 'put', key: 'grace', value: 100 },
    ])

    for (let deaths = 0; deaths < 3; deaths++) {
      const worker = sim.connect({ valueEncoding: 'json' })
      await worker.open()
      void runWorker(worker)
      await setTimeout(Math.random() * 100) // virtual, and drawn from the seed
      sim.kill(worker)
    }

    await sim.heal()
    const [ada, grace] = await db.getMany(['ada', 'grace'])
    assert.equal(ada + grace, 200)
  }))
