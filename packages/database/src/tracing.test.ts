import { AsyncLocalStorage } from 'node:async_hooks'
import { tracingChannel } from 'node:diagnostics_channel'
import { expect, it, onTestFinished } from 'vitest'
import { fakeDatabase } from './testing/fake-store.js'
import type { TracedOperation } from './tracing.js'

const channel = tracingChannel<TracedOperation, string>('cordillera')

/** Collects each finished operation, with the operation in whose context it started. */
function listen(): string[] {
  const ended: string[] = []
  const context = new AsyncLocalStorage<string>()
  const parents = new WeakMap<object, string | undefined>()
  channel.start.bindStore(context, (message) => {
    parents.set(message, context.getStore())
    return message.operation
  })
  const asyncEnd = (message: TracedOperation & { error?: unknown }): void => {
    const { keyspace, operation, key, error } = message
    const words = [keyspace, parents.get(message), operation, key, (error as { code?: string })?.code]
    ended.push(words.filter(Boolean).join(' '))
  }
  channel.subscribe({ asyncEnd } as never)
  onTestFinished(() => {
    channel.unsubscribe({ asyncEnd } as never)
    channel.start.unbindStore(context)
  })
  return ended
}

it('reports each operation once, with its error and within its transaction', async () => {
  const { db } = fakeDatabase()
  const ended = listen()
  const users = db.sublevel('users')
  await Promise.all([db.put('while-opening', '1'), db.batch([])])
  await users.put('a', '1')
  await db.get('a', { sublevel: users })
  await db.getEntry('b')
  await db.add('n')
  await db.put('n', '0', { ifVersion: 0 }).catch(() => {})
  await db.batch([{ type: 'del', key: 'a' }])
  await users.batch().del('a').write()
  await db.keys().all()
  await db.transaction((tx) => tx.get('n'))
  expect(ended).toEqual([
    'shop put while-opening',
    'shop batch',
    'shop put !users!a',
    'shop get !users!a',
    'shop get b',
    'shop add n',
    'shop put n VERSION_MISMATCH',
    'shop batch',
    'shop batch',
    'shop scan',
    'shop transaction get n',
    'shop transaction',
  ])
})

it('reports each update that shares a write, and the calls of its function within it', async () => {
  const { db } = fakeDatabase()
  await db.open()
  const ended = listen()
  const reads: Promise<unknown>[] = []
  const change = () => `${reads.push(db.get('other'))}`
  await Promise.allSettled([db.update('k', change), db.update('k', () => null as never)])
  await Promise.all(reads)
  expect(ended.sort()).toEqual(['shop update get other', 'shop update k', 'shop update k LEVEL_INVALID_VALUE'])
})
