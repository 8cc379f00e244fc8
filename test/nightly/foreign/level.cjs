const { createHash } = require('node:crypto')
const { resolve } = require('node:path')
const classic = require('classic-level')
const { connect, Level, open } = require('cordillera')

/** Stands in for the `level` package. `LEVEL_TARGET` is a shared directory or a peer address. */
const { LEVEL_MODE, LEVEL_TARGET } = process.env

/** Gives each location its own keyspace. */
const inKeyspaces = (create) =>
  new Proxy(Level, {
    construct: (_, [location, options]) =>
      create(LEVEL_TARGET, { ...options, keyspace: createHash('sha1').update(resolve(location)).digest('hex') }),
  })

exports.Level = {
  'classic-level': classic.ClassicLevel,
  'open()': Level,
  'second process': inKeyspaces(open),
  'connect()': inKeyspaces(connect),
}[LEVEL_MODE]
