/** `node set-price.js KEY PRICE` writes to the database, and knows nothing of the cache. */
import { open } from 'cordillera'

const [key, price] = process.argv.slice(2)
const db = open('./data/cache')
await db.put(key, price)
await db.close()
