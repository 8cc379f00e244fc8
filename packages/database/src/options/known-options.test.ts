import type { OpenOptions } from 'classic-level'
import { expect, it } from 'vitest'
import { coded, fakeDatabase } from '../testing/fake-store.js'
import { checkDatabaseOptions } from './known-options.js'

const causeOf = (opening: Promise<void>) => opening.catch((error) => error.cause)

it('every option of classic-level is honoured, or refused with its name', () => {
  const honoured = { cacheSize: 1, writeBufferSize: 1, createIfMissing: true, errorIfExists: false, passive: false }
  const refused = { blockRestartInterval: 16, blockSize: 4_096, maxFileSize: 1, maxOpenFiles: 1 }
  const all: Required<OpenOptions> = { ...honoured, ...refused, compression: true, multithreading: false }
  for (const [name, value] of Object.entries(all)) {
    const check = () => checkDatabaseOptions({ [name]: value }, ['cacheSize', 'writeBufferSize'])
    if (name in honoured) check()
    else expect(check).toThrow(coded('BAD_REQUEST', name))
  }
  checkDatabaseOptions({ compression: true, multithreading: true, blockSize: undefined }, ['compression'])
})

it('an unknown option makes opening fail, unless a postopen hook may want it', async () => {
  const options: object = { userland: 1 }
  expect(await causeOf(fakeDatabase(options).db.open())).toEqual(coded('BAD_REQUEST', '"userland"; remove it'))
  const { db } = fakeDatabase(options)
  db.hooks.postopen.add(async () => {})
  await db.open()
})

it('db.open() refuses an option that only the creator of the database takes', async () => {
  const { db } = fakeDatabase({}, { optionNames: ['keyspace'] })
  const options: object = { keyspace: 'other' }
  db.hooks.postopen.add(async () => {})
  expect(await causeOf(db.open(options))).toEqual(coded('BAD_REQUEST', 'when you create the database'))
})

it.each([{ createIfMissing: false }, { errorIfExists: true }])('a client refuses %o', async (options) => {
  const { db } = fakeDatabase(options, { isRemote: true })
  expect(await causeOf(db.open())).toEqual(coded('BAD_REQUEST', 'connect()'))
})
