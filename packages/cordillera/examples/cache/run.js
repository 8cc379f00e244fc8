/** Reads a price through the cache, while another process changes it. */
import { fork } from 'node:child_process'
import { tracingChannel } from 'node:diagnostics_channel'
import { once } from 'node:events'
import { setTimeout } from 'node:timers/promises'
import { open } from 'cordillera'
import { openCache } from './cache.js'

const db = open('./data/cache')
await db.put('tea', '3.00')
const cache = await openCache(db)

let reads = 0
tracingChannel('cordillera').start.subscribe(({ operation }) => {
  if (operation === 'get') reads++
})

for (let i = 0; i < 1000; i++) await cache.get('tea')
console.log(`tea costs ${await cache.get('tea')}; database reads: ${reads}`)

await once(fork(new URL('set-price.js', import.meta.url), ['tea', '3.50']), 'exit')
while ((await cache.get('tea')) === '3.00') await setTimeout(1) // the event may still be on its way
console.log(`tea costs ${await cache.get('tea')}; database reads: ${reads}`)

await cache.close()
await db.close()
