import * as postgres from './postgres.ts'

/** One server without standbys, which is as durable as an embedded database. */
export const replicas = 1

export function version() {
  const name = postgres.version()
  return name && `${name}, one server`
}

export const start = (directory: string, flags: { pool: number }) => postgres.start(directory, flags, replicas)

export const connect = postgres.connect
