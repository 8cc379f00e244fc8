import { refuseUnknownOptions } from '@cordillera/database'
import type { OpenOptions } from 'classic-level'
import { expect, it } from 'vitest'
import { connect, open } from '../index.js'

it.each([
  [open, { valueEncodng: 'json' }, 'unknown option "valueEncodng"; did you mean "valueEncoding"?'],
  [open, { peers: 'a:1' }, 'did you mean "peer"?'],
  [open, 'json', 'must be an object'],
  [connect, { keySpace: 'a' }, 'did you mean "keyspace"?'],
])('%o refuses %o', (create, options, text) => {
  const expected = { code: 'BAD_REQUEST', message: expect.stringContaining(text) }
  expect(() => create('nowhere:1', options as object)).toThrow(expect.objectContaining(expected))
})

it.each([open, connect])('%o fails to open with an unknown option', async (create) => {
  const cause = { code: 'BAD_REQUEST', message: expect.stringContaining('"replicationFactor"; remove it') }
  await expect(create('nowhere:1', { replicationFactor: 3 } as object).open()).rejects.toMatchObject({ cause })
})

it('accepts every option of classic-level', () => {
  const options: Required<OpenOptions> = {
    blockRestartInterval: 16,
    blockSize: 4_096,
    cacheSize: 8 << 20,
    compression: true,
    createIfMissing: true,
    errorIfExists: false,
    maxFileSize: 2 << 20,
    maxOpenFiles: 1_000,
    multithreading: false,
    passive: false,
    writeBufferSize: 4 << 20,
  }
  expect(() => refuseUnknownOptions(options, [])).not.toThrow()
})
