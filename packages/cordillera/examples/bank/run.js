/** Makes 100 transfers at once, in a real database. No money appears or disappears. */
import { open } from 'cordillera'
import { transfer } from './bank.js'

const db = open('./data/bank', { valueEncoding: 'json' })
const accounts = ['ada', 'grace', 'edsger', 'barbara']
await db.batch(accounts.map((key) => ({ type: 'put', key, value: 100 })))

const transfers = Array.from({ length: 100 }, () => {
  const from = anyOf(accounts)
  const to = anyOf(accounts.filter((account) => account !== from))
  return transfer(db, from, to, anyOf([5, 10, 20]))
})
await Promise.all(transfers)

let total = 0
for await (const [account, balance] of db.iterator()) {
  console.log(account, balance)
  total += balance
}
console.log('total', total)
await db.close()

function anyOf(list) {
  return list[Math.floor(Math.random() * list.length)]
}
