import crypto = require('node:crypto')
import path = require('node:path')
import classic = require('classic-level')
import cordillera = require('cordillera')

/** Stands in for the `level` package. `LEVEL_TARGET` is a shared directory or a peer address. */
const { LEVEL_MODE, LEVEL_TARGET } = process.env

/** Gives each location its own keyspace. */
const inKeyspaces = (create: (target: string, options: { keyspace: string }) => cordillera.Cordillera) =>
  new Proxy(cordillera.Level, {
    construct: (_, [location, options]: [string, object?]) =>
      create(LEVEL_TARGET!, {
        ...options,
        keyspace: crypto.createHash('sha1').update(path.resolve(location)).digest('hex'),
      }),
  })

const Level = {
  'classic-level': classic.ClassicLevel,
  'open()': cordillera.Level,
  'second process': inKeyspaces(cordillera.open),
  'connect()': inKeyspaces(cordillera.connect),
}[LEVEL_MODE!]

export = { Level }
