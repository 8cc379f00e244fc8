/** `run.js` starts this as `worker.js NAME`. `--crash` kills it while it delivers a message. */
import { setTimeout } from 'node:timers/promises'
import { promisify } from 'node:util'
import { open } from 'cordillera'
import { expireReservations, pay, reserve, ship } from './orders.js'
import { deliver } from './outbox.js'
import { buildIndex } from './state-index.js'

const [name, flag] = process.argv.slice(2)
const mustCrash = flag === '--crash'
const db = open('./data/shop', { keyEncoding: 'tuple', valueEncoding: 'json' })

async function buy(customer) {
  for (let n = 0; n < 6; n++) {
    const id = `${name}-${customer}-${n}`
    const order = await reserve(db, id, { item: 'tea', count: 1 + (n % 2), until: Date.now() + 100 })
    if (order && n % 3 > 0) await pay(db, id) // the other reservations are abandoned
  }
}

async function shipPaidOrders() {
  for (const [, id] of await db.keys({ prefix: ['order'] }).all()) await ship(db, id)
}

let sent = 0
async function send(id) {
  await promisify(process.send).call(process, id) // stands for sending an email
  if (mustCrash && ++sent === 3) process.kill(process.pid, 'SIGKILL')
}

let isBusy = true
const customers = Array.from({ length: 8 }, (_, customer) => buy(customer))
const work = Promise.all([...customers, shipPaidOrders(), buildIndex(db)]).then(() => {
  isBusy = false
})
while (isBusy || mustCrash) {
  await expireReservations(db)
  await deliver(db, send)
  await setTimeout(10)
}
await work
await db.close()
