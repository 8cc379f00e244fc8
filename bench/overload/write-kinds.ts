import { randomBytes } from 'node:crypto'
import { anyOf, randomValues } from '../support/keys.ts'
import type { WriteRequest } from './write-connection.ts'

/** Each kind takes the keys, and returns a function that makes the next request. */
export const WRITE_KINDS = {
  put: (keys) => puts(keys, randomValues()),
  /** Overwrites few keys, so that a long run does not fill the disk. */
  large: (keys) => puts(keys.slice(0, 1_000), [randomBytes(100_000)]),
  batch: (keys) => {
    const values = randomValues().map((bytes) => bytes.toString('base64').slice(0, bytes.length))
    return () => {
      const ops = Array.from({ length: 4 }, () => ({ op: 'put', key: anyOf(keys), value: anyOf(values) }))
      return { method: 'POST', path: '/v1/batch', body: Buffer.from(JSON.stringify({ ops })) }
    }
  },
} satisfies Record<string, (keys: string[]) => () => WriteRequest>

function puts(keys: string[], values: Buffer[]) {
  const paths = keys.map((key) => `/v1/kv/${key}`)
  return () => ({ method: 'PUT', path: anyOf(paths), body: anyOf(values) })
}
