import { join } from 'node:path'
import { type Build, importFrom } from '../support/checkouts.ts'
import { storeOf, type Value } from './cordillera-store.ts'

export const replicas = 1
export const usesBuild = true

export const version = () => 'Cordillera, embedded'

/** There is no server, and the address is the directory that the client opens. */
export async function start(directory: string, { build }: { build: Build }) {
  return { nodes: [], addresses: [join(directory, `embedded-${build.name}`)], close: async () => {} }
}

export async function connect([location]: string[], { build }: { build: Build }) {
  const { open } = await importFrom(build, 'index')
  const db = open<string, Value>(location!, { valueEncoding: 'json' })
  // A standalone database undoes a split after five minutes, so each measurement gets a new one.
  // Its key sorts between the tables `event` and `total`.
  return storeOf(db, (hour) => db.presplit([`gap${hour}`]))
}
