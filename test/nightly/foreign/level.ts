import { hash } from 'node:crypto'
import { resolve } from 'node:path'
import { ClassicLevel } from 'classic-level'
import * as cordillera from 'cordillera'

/** Stands in for the `level` package. `LEVEL_TARGET` is a shared directory or a peer address. */
const { LEVEL_MODE, LEVEL_TARGET } = process.env

/** Gives each location its own keyspace. */
const inKeyspaces = (create: (target: string, options: { keyspace: string }) => cordillera.Cordillera) =>
  new Proxy(cordillera.Level, {
    construct: (_, [location, options]: [string, object?]) =>
      create(LEVEL_TARGET!, {
        ...options,
        keyspace: hash('sha1', resolve(location)),
      }),
  })

export const Level = {
  'classic-level': ClassicLevel,
  'open()': cordillera.Level,
  'second process': inKeyspaces(cordillera.open),
  'connect()': inKeyspaces(cordillera.connect),
}[LEVEL_MODE!]
