import { join } from 'node:path'
import { open } from 'cordillera'
import { storeOf, type Value } from './cordillera-store.js'

export const replicas = 1

export const version = () => 'Cordillera, embedded'

/** There is no server, and the address is the directory that the client opens. */
export async function start(directory: string) {
  return { nodes: [], addresses: [join(directory, 'embedded')], close: async () => {} }
}

export async function connect([location]: string[]) {
  const db = open<string, Value>(location!, { valueEncoding: 'json' })
  // A standalone database undoes a split after five minutes, so each measurement gets a new one.
  // Its key sorts between the tables `event` and `total`.
  return storeOf(db, (hour) => db.presplit([`gap${hour}`]))
}
