/** Workers sell more tea than there is, and add an index meanwhile. The first one is killed. */
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { open } from 'cordillera'
import { expireReservations } from './orders.js'
import { deliver } from './outbox.js'
import { checkIndex } from './state-index.js'

const db = open('./data/shop', { keyEncoding: 'tuple', valueEncoding: 'json' })
await db.clear()
await db.put(['stock', 'tea'], 50)
const value = { item: 'coffee', count: 1, state: 'paid' } // orders from before the index
await db.batch(Array.from({ length: 60 }, (_, n) => ({ type: 'put', key: ['order', `old-${n}`], value })))
console.log('orders to index:', (await checkIndex(db)).missing.length)

const received = new Set()
const receive = (id) => received.add(id)
async function runWorker(...args) {
  const worker = fork(new URL('worker.js', import.meta.url), args).on('message', receive)
  const [code, signal] = await once(worker, 'close')
  if (code !== 0) console.log(`worker ${args[0]} ended with ${signal ?? code}`)
}
await runWorker('a', '--crash')
await Promise.all([runWorker('b'), runWorker('c')])
await expireReservations(db, Infinity)
await deliver(db, receive)

let sold = 0
let lost = 0
for await (const [[, id], { item, count, state }] of db.iterator({ prefix: ['order'] })) {
  if (item === 'tea' && state !== 'expired') sold += count
  if (!received.has(`${id} ${state}`)) lost++
}
console.log(`tea: ${sold} sold, ${await db.get(['stock', 'tea'])} left`)
console.log('index:', await checkIndex(db))
console.log('lost messages:', lost)
await db.close()
