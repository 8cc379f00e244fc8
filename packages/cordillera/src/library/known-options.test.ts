import { expect, it } from 'vitest'
import { connect, open } from '../index.js'
import { scratchPath } from '../testing/scratch-path.js'

it.each([
  [open, { valueEncodng: 'json' }, 'unknown option "valueEncodng"; did you mean "valueEncoding"?'],
  [open, { peers: 'a:1' }, 'did you mean "peer"?'],
  [open, { maxFileSize: 1 }, 'remove the option "maxFileSize"'],
  [open, { multithreading: true, exclusive: true }, 'remove the option "multithreading"'],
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

it('open() takes the options of classic-level that it can honour', async () => {
  const db = open(scratchPath(), {
    cacheSize: 1 << 20,
    writeBufferSize: 1 << 20,
    compression: false,
    multithreading: true,
  })
  await db.open()
  await db.close()
})

it.each([{ compression: true }, { verifyTables: true }, { acceptDamage: true }, { diskReserveMiB: 1 }])(
  '%o is refused where there is no disk',
  async (options) => {
    expect(() => open(':memory:', options)).toThrow('cannot be combined')
    const connecting = async () => connect('nowhere:1', options as object).open()
    expect(await connecting().catch((error) => error.cause ?? error)).toMatchObject({ code: 'BAD_REQUEST' })
  },
)
