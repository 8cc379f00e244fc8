import { setTimeout as sleep } from 'node:timers/promises'
import { WHOLE_BATCH_LIMITS } from '@cordillera/ranges'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { type Cordillera, open } from '../index.js'
import { type Simulation, simulate } from '../simulate.js'
import { scratchPath } from '../testing/scratch-path.js'

/** A second copy of the package, which can only share a directory through its socket. */
vi.resetModules()
const { open: openInCopy } = await import('./open.js')

const once = { idempotencyKey: 'request-1' }
const codeOf = (call: Promise<unknown>) => call.then(() => 'resolved').catch(({ code }) => code)
const put = (key: string, value = 'first') => ({ type: 'put', key, value }) as const

async function opened(...[location = scratchPath(), options]: Partial<Parameters<typeof open<string, string>>>) {
  const db = open(location, options)
  onTestFinished(() => db.close())
  await db.open()
  return db
}

describe('a repeat with the same idempotencyKey', () => {
  it('writes nothing and reports the first version, for each kind of write', async () => {
    const root = await opened()
    const nested = root.sublevel('outer').sublevel('inner')
    await nested.open()
    for (const db of [root, nested] as Cordillera[]) {
      const versions: number[] = []
      const options = { ...once, onVersion: (version: number) => versions.push(version) }
      const writes = {
        put: () => db.put('put', 'first', { ttl: 60_000, ifVersion: 0, ...options }),
        del: () => db.del('del', options),
        array: () => db.batch([{ type: 'check', key: 'array', ifVersion: 0 }, put('array2'), put('x')], options),
        chained: () => db.batch().put('chained', 'first').del('x').write(options),
      }
      for (const write of Object.values(writes)) await write()
      const keys = ['put', 'del', 'array', 'array2', 'chained', 'x']
      await db.batch(keys.map((key) => put(key, 'later')))
      for (const write of Object.values(writes)) await write()
      expect(await db.getMany(keys)).toEqual(keys.map(() => 'later'))
      expect(versions.slice(4)).toEqual(versions.slice(0, 4))
      const add = () => db.add('n', -5, { ttl: 60_000, ...once })
      expect([await add(), await db.add('n'), await add(), await db.get('n')]).toEqual([-5, -4, -5, '-4'])
    }
  })

  it.each([[[]], [['b', 'c']]])('never applies a reordered batch again, with ranges from %j', async (splits) => {
    const db = await opened()
    await db.presplit(splits)
    const orders = ['abc', 'acb', 'bac', 'bca', 'cab', 'cba']
    for (const first of orders) {
      const write = (order: string) =>
        db.batch(
          [...order].map((key) => put(key, 'open')),
          { idempotencyKey: first },
        )
      await write(first)
      await db.put('a', 'paid')
      for (const order of orders)
        expect(await codeOf(write(order))).toBe(order === first ? 'resolved' : 'IDEMPOTENCY_KEY_REUSED')
      expect(await db.get('a')).toBe('paid')
    }
  })

  it('applies only one of two orders that race', async () => {
    const db = await opened()
    const write = (...keys: string[]) =>
      codeOf(
        db.batch(
          keys.map((key) => put(key)),
          once,
        ),
      )
    const codes = await Promise.all([write('b', 'a', 'c'), write('c', 'b', 'a')])
    expect(codes.sort()).toEqual(['IDEMPOTENCY_KEY_REUSED', 'resolved'])
  })

  it('gets the first failure of a condition, even if the condition holds by now', async () => {
    const db = await opened()
    await db.put('a', 'taken')
    const create = () => db.put('a', 'first', { ifVersion: 0, ...once }).catch(({ code, details }) => [code, details])
    const first = await create()
    expect(first).toEqual(['VERSION_MISMATCH', { key: 'a', version: expect.any(Number) }])
    await db.del('a')
    expect([await create(), await db.get('a')]).toEqual([first, undefined])
  })

  it('fails if it asks for a different write', async () => {
    const db = await opened()
    await db.put('a', '1', once)
    await db.add('n', 1, once)
    const others = [
      db.put('a', '2', once),
      db.put('a', '1', { ttl: 1_000, ...once }),
      db.put('a', '1', { expiresAt: 1_000, ...once }),
      db.put('a', '1', { ifVersion: 0, ...once }),
      db.del('a', once),
      db.add('a', 1, once),
      db.batch([put('a', '1'), put('b')], once),
      db.add('n', 2, once),
      db.add('n', 1, { ttl: 1_000, ...once }),
    ]
    expect(await Promise.all(others.map(codeOf))).toEqual(others.map(() => 'IDEMPOTENCY_KEY_REUSED'))
    expect(await db.getMany(['a', 'b', 'n'])).toEqual(['1', undefined, '1'])
  })

  it('is a new write for another key, sublevel or keyspace', async () => {
    const db = await opened()
    const other = await opened(db.location, { keyspace: 'other' })
    await db.add('n', 1, once)
    const sums = [db.add('m', 2, once), db.sublevel('s').add('n', 3, once), other.add('n', 4, once)]
    expect(await Promise.all(sums)).toEqual([2, 3, 4])
  })

  it('runs hooks and listeners again, and fails if a hook then writes something else', async () => {
    const db = await opened()
    const [users, index] = [db.sublevel('users'), db.sublevel('index')]
    let indexed = 'first'
    users.hooks.prewrite.add((op, batch) => batch.add({ type: 'put', sublevel: index, key: indexed, value: op.key }))
    const onWrite = vi.fn()
    users.on('write', onWrite)
    await users.put('ada', 'first', once)
    await index.clear()
    await users.put('ada', 'first', once)
    indexed = 'second'
    expect(await codeOf(users.put('ada', 'first', once))).toBe('IDEMPOTENCY_KEY_REUSED')
    expect([await index.keys().all(), onWrite.mock.calls.length]).toEqual([[], 2])
  })

  it('may have another while, and does not remember a lost lock', async () => {
    const db = await opened()
    const [lost, held] = [1, Number.MAX_SAFE_INTEGER].map((until) => ({ while: until, ...once }))
    for (const write of [(options?: object) => db.add('n', 1, options), (options?: object) => db.del('a', options)]) {
      const codes = [await codeOf(write(lost)), await codeOf(write(held)), await codeOf(write(lost))]
      expect(codes).toEqual(['LOCK_LOST', 'resolved', 'resolved'])
    }
    expect(await db.get('n')).toBe('1')
  })

  it('is recognized by a sharer and after a restart, and refused by a read-only database', async () => {
    const db = await opened()
    const sharer = openInCopy(db.location)
    onTestFinished(() => sharer.close())
    expect([await db.add('n', 1, once), await sharer.add('n', 1, once)]).toEqual([1, 1])
    await sharer.close()
    await db.close()
    await db.open()
    expect(await db.add('n', 1, once)).toBe(1)
    await db.close()
    const reader = await opened(db.location, { readOnly: true })
    const writes = [reader.add('n', 1, once), reader.put('a', '1', once)]
    expect(await Promise.all(writes.map(codeOf))).toEqual(['LEVEL_READONLY', 'LEVEL_READONLY'])
  })

  it('writes nothing for a batch that is sent in parts', { timeout: 60_000 }, async () => {
    const db = await opened()
    const value = 'x'.repeat(WHOLE_BATCH_LIMITS.bytesMax / 4)
    const batch = ['long-key', 'a', 'b', 'c', 'd'].map((key) => put(key, value))
    await db.batch(batch, once)
    await db.clear()
    await db.batch(batch, once)
    expect(await db.keys().all()).toEqual([])
  })
})

it('refuses an idempotencyKey that it cannot honour', async () => {
  const db = await opened()
  const hooked = await opened(db.location)
  hooked.hooks.prewrite.add((op) => Object.assign(op, once))
  const calls = [
    ...['', 'a b', 'é', 'x'.repeat(256), 1, null].map((key) => db.put('a', '1', { idempotencyKey: key as string })),
    db.put('a', '1', { idempotencykey: 'k' } as never),
    db.batch([{ ...put('a'), ...once }]),
    db.batch([{ type: 'check', key: 'a', ifVersion: 0 }], once),
    (async () => db.batch().put('a', '1', once as never))(),
    hooked.put('a', '1'),
    db.touch('a', 1_000, once as never),
    db.clear(once as never),
    db.session().put('a', '1', once as never),
    db.transaction(() => {}, once as never),
    db.transaction((tx) => tx.put('a', '1', once)),
    db.transaction((tx) => tx.sublevel('s', {}).del('a', once)),
    db.transaction((tx) => tx.batch([put('a')], once)),
  ]
  const refusal = expect.objectContaining({ code: 'BAD_REQUEST', message: expect.stringContaining('idempotencyKey') })
  expect(await Promise.all(calls.map((call) => call.catch((error) => error)))).toEqual(calls.map(() => refusal))
  expect(await db.keys().all()).toEqual([])
})

it('another database takes a write event as a batch, whichever options the call had', async () => {
  const [db, copy] = [await opened(':memory:'), await opened(':memory:')]
  const lock = await db.session().lock('job')
  const events: ReturnType<typeof put>[][] = []
  db.on('write', (operations) => events.push(operations))
  const options = { ...once, while: lock, onVersion() {}, signal: new AbortController().signal }
  await db.put('a', 'first', options)
  await db.put('a', 'second', { ifVersion: (await db.getEntry('a'))!.version })
  const expiring = { ttl: 60_000, ...options }
  await db.batch([put('b'), put('c'), { type: 'del', key: 'x' }], expiring)
  await db.del('c', options)
  await db.batch().put('d', 'first').write(options)
  await db.sublevel('s').put('e', 'first', options)
  await db.batch([{ ...put('f'), sublevel: db.sublevel('s') }], options)
  await db.update('a', (value) => `${value}!`, { while: lock, onVersion() {} })
  for (const operations of events) await copy.batch(operations)
  expect(await copy.keys().all()).toEqual(['!s!e', '!s!f', 'a', 'b', 'd'])
  expect(await copy.get('a')).toBe('second!')
  expect(await copy.getEntry('b')).toHaveProperty('expiresAt')
})

describe('in a cluster', { timeout: 120_000 }, () => {
  const CALM = { seeds: '1', faults: [] } as const

  it('a batch is recognized after its keys were split apart, and while its twin is under way', () =>
    simulate({ ...CALM, ranges: 1 }, async (sim) => {
      const [db, member] = [sim.connect(), sim.nodes[0]!.open()]
      const write = async (through: Cordillera, idempotencyKey: string, ifVersion?: number) => {
        let version = 0
        const onVersion = (written: number) => (version = written)
        await through.batch([put('z'), { ...(ifVersion !== undefined && { ifVersion }), ...put('a') }], {
          idempotencyKey,
          onVersion,
        })
        return version
      }
      const beforeSplit = await write(db, 'one')
      await db.presplit(['m'])
      await db.clear()
      expect([await write(member, 'one'), await db.keys().all()]).toEqual([beforeSplit, []])
      const [first, twin] = await Promise.all([write(db, 'two', 0), write(member, 'two', 0)])
      await db.clear()
      expect([twin, await write(db, 'two', 0), await db.keys().all()]).toEqual([first, first, []])
    }))

  type Raise = (db: Cordillera, key: string, signal?: AbortSignal) => Promise<unknown>
  const add: Raise = (db, key) => db.add(key)
  const addOnce: Raise = (db, key, signal) => db.add(key, 1, { signal, ...once })
  const withMarker: Raise = (db, key, signal) =>
    db.transaction(
      async (tx) => {
        if (await tx.has(`done:${key}`)) return
        await tx.put(key, `${Number((await tx.get(key)) ?? 0) + 1}`)
        await tx.put(`done:${key}`, '', { ttl: 3_600_000 })
      },
      { signal },
    )

  /** Raises 20 counters through a failover, and returns their distinct values. */
  async function raiseAll(sim: Simulation, name: string, raise: Raise, repeat = raise): Promise<unknown[]> {
    const db = sim.connect()
    const keys = Array.from({ length: 20 }, (_, i) => `${name}-${i}`)
    await db.put('warm', '')
    for (const node of sim.nodes) node.pause()
    // Another request reads each key, and each caller stops waiting while its write is still queued.
    const firsts = keys.flatMap((key) => [db.get(key), raise(db, key)])
    expect(await Promise.race([...firsts, sleep(100, 'timed out')])).toBe('timed out')
    const repeats = keys.map((key) => repeat(db, key))
    for (const node of sim.nodes) node.resume()
    sim.nodes[0]!.losePower()
    await Promise.all([...firsts, ...repeats])
    await sim.heal()
    return [...new Set(await db.getMany(keys))]
  }

  it('a read before the repeat raises counters twice, but an idempotencyKey or a marker does not', () =>
    simulate(CALM, async (sim) => {
      expect(await raiseAll(sim, 'read', add, async (db, key) => (await db.get(key)) ?? add(db, key))).toEqual(['2'])
      expect(await raiseAll(sim, 'key', addOnce)).toEqual(['1'])
      expect(await raiseAll(sim, 'marker', withMarker)).toEqual(['1'])
    }))

  it('another client may repeat a write after OUTCOME_UNKNOWN, whichever node dies', () =>
    simulate({ ...CALM, ranges: 1 }, async (sim) => {
      const [db, other] = [sim.connect(), sim.connect()]
      for (const [i, victim] of sim.nodes.entries()) {
        for (const [name, raise] of Object.entries({ addOnce, withMarker })) {
          const key = `${name}-${i}`
          await db.put('warm', '')
          for (const node of sim.nodes) node.slowDisk(400)
          expect(await codeOf(raise(db, key, AbortSignal.timeout(100)))).toBe('OUTCOME_UNKNOWN')
          victim.kill()
          await raise(other, key)
          await sim.heal()
          expect(await db.get(key)).toBe('1')
        }
      }
    }))
})
