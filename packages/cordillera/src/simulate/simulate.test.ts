import { AsyncLocalStorage } from 'node:async_hooks'
import { getRandomValues, randomBytes, randomInt, randomUUID } from 'node:crypto'
import { readFile } from 'node:fs/promises'
import { setTimeout as setTimeoutOfModule } from 'node:timers'
import { setInterval as every, setImmediate as immediate, setTimeout as sleep } from 'node:timers/promises'
import { promisify } from 'node:util'
import { afterEach, describe, expect, it, vi } from 'vitest'
import { CordilleraError } from '../index.js'
import { type Scenario, type SimulateOptions, type Simulation, simulate } from '../simulate.js'

const CALM = { seeds: '1', faults: [] } as const
const globalsNow = () => [
  setTimeout,
  setTimeoutOfModule,
  sleep,
  Date,
  Date.now,
  performance.now,
  Math.random,
  randomUUID,
]
const listenersNow = () => [process.listeners('unhandledRejection'), process.listeners('uncaughtException')]
const real = { globals: globalsNow(), setTimeout }

afterEach(() => {
  vi.useRealTimers()
  vi.unstubAllEnvs()
  expect(globalsNow()).toEqual(real.globals)
})

function failureOf(options: SimulateOptions, scenario: Scenario): Promise<Error & { code?: string }> {
  return simulate(options, scenario).then(
    () => expect.unreachable('the simulation passed'),
    (error) => error,
  )
}

/** True unless the promise settles within two virtual minutes. */
function staysPending(promise: Promise<unknown>): Promise<boolean> {
  const onSettled = () => false
  return Promise.race([promise.then(onSettled, onSettled), sleep(120_000, true)])
}

describe('databases', () => {
  it('has transactions, sublevels, counters, watches and mirrors under faults', () =>
    simulate({ seeds: '1..3' }, async (sim) => {
      const db = sim.connect<string, number>({ keyspace: 'shop', valueEncoding: 'json' })
      const stock = db.sublevel<string, number>('stock', { valueEncoding: 'json' })
      await stock.put('pens', 10)
      const mirror = await stock.mirror()
      const watch = db.watch({ prefix: 'sold' })
      await watch.started
      for (let sold = 1; sold <= 5; sold++) {
        await stock.transaction(async (tx) => tx.put('pens', (await tx.get('pens'))! - 1))
        expect(await db.add('sold')).toBe(sold)
        await sleep(500)
      }
      await sim.heal()
      await mirror.sync()
      expect([...mirror]).toEqual([['pens', 5]])
      const seen: unknown[] = []
      for await (const { events } of watch) if (seen.push(...events.map(({ value }) => value)) === 5) break
      expect(seen).toEqual([1, 2, 3, 4, 5])
      await db.close()
      await db.open()
      expect(await db.get('sold')).toBe(5)
    }))

  it("passes a killed holder's lock on, and ends its session's keys", () =>
    simulate({ seeds: '1..3' }, async (sim) => {
      const [first, second] = [sim.connect(), sim.connect()]
      await Promise.all([first.open(), second.open()])
      const session = first.session()
      await session.put('present', 'yes')
      const { token } = await session.lock('job')
      const waiting = second.session().lock('job')
      expect(await Promise.race([waiting, sleep(3_000, 'waits')])).toBe('waits')
      sim.kill(first)
      await sim.heal()
      const lock = await waiting
      expect(lock.token).toBeGreaterThan(token)
      await second.put('result', '1', { while: lock })
      await sleep(session.ttl)
      expect(await second.getMany(['present', 'result'])).toEqual([undefined, '1'])
    }))

  it('expires entries on virtual time', () =>
    simulate(CALM, async (sim) => {
      const db = sim.connect()
      await db.put('a', '1', { ttl: 60_000 })
      expect(Math.abs((await db.getEntry('a'))!.expiresAt! - Date.now() - 60_000)).toBeLessThan(3_000)
      await sleep(55_000)
      expect(await db.get('a')).toBe('1')
      await sleep(10_000)
      expect(await db.get('a')).toBeUndefined()
    }))

  it('refuses what it cannot simulate, with errors of the exported class', () =>
    simulate(CALM, async (sim) => {
      const db = sim.connect()
      await db.put('a', '1')
      await expect(db.put('a', '2', { ifVersion: 0 })).rejects.toBeInstanceOf(CordilleraError)
      expect(() => db.getSync('a')).toThrow(expect.objectContaining({ code: 'LEVEL_NOT_SUPPORTED' }))
      await expect(db.backup('unused')).rejects.toMatchObject({ code: 'LEVEL_NOT_SUPPORTED' })
      const secure = sim.connect({ tlsDir: 'certs' } as object)
      await expect(secure.open()).rejects.toMatchObject({ cause: { code: 'BAD_REQUEST' } })
      expect(() => sim.kill(sim.nodes[0]!.open())).toThrow('from sim.connect()')
      expect(() => sim.nodes[0]!.cutFrom(sim.nodes as never)).toThrow('needs machines')
    }))

  it("applies a killed client's write once or never, and nothing that it calls later", async () => {
    const sums = new Set<unknown>()
    await simulate(CALM, async (sim) => {
      const db = sim.connect()
      const killed = []
      for (let i = 0; i < 8; i++) {
        const client = sim.connect()
        await client.get('warm')
        killed.push(client.add(`sum${i}`))
        if (i > 0) await sleep(1)
        sim.kill(client)
        killed.push(client.put('late', '1'), client.watch().started)
      }
      const unopened = sim.connect()
      sim.kill(unopened)
      expect(await staysPending(Promise.race([...killed, unopened.put('late', '1')]))).toBe(true)
      for (let i = 0; i < 8; i++) sums.add(await db.get(`sum${i}`))
      expect(await db.get('late')).toBeUndefined()
    })
    expect(sums).toEqual(new Set([undefined, '1']))
  })

  it('makes calls fail in long outages, but not in the first half minute', async () => {
    const error = await failureOf({ faults: ['network'] }, async (sim) => {
      const db = sim.connect()
      for (let i = 0; i < 300; i++) await db.put('a', '1').then(() => sleep(1_000))
    })
    expect(error.code).toMatch(/^(?:OUTCOME_UNKNOWN|UNAVAILABLE)$/)
    expect(Number(/after ([\d.]+) virtual/.exec(error.message)![1])).toBeGreaterThan(30)
    expect(error.message).toMatch(/client-1, for \d\d\.\d+ s/)
  })

  it.each([1, 2, 5])('works with %i nodes', (nodes) =>
    simulate({ seeds: '1..2', nodes, ranges: 1 }, async (sim) => {
      const db = sim.connect()
      for (let i = 0; i < 10; i++) await db.add('sum').then(() => sleep(1_000))
      await sim.heal()
      expect(await db.get('sum')).toBe('10')
    }),
  )
})

describe('machines', () => {
  it("ends a member's database with its process, and keeps its writes", () =>
    simulate(CALM, async ({ nodes }) => {
      const db = nodes[0]!.open()
      await db.put('a', 'kept')
      for (const node of nodes) node.losePower()
      const late = db.put('a', 'late')
      for (const node of nodes) node.start()
      expect(await nodes[0]!.open().get('a')).toBe('kept')
      expect(await staysPending(late)).toBe(true)
      expect(await nodes[1]!.open().get('a')).toBe('kept')
    }))

  it('serves only the larger side of a partition', () =>
    simulate(CALM, async (sim) => {
      const [alone, other] = sim.nodes.map((node) => node.open())
      await Promise.all([alone!.open(), other!.open()])
      sim.nodes[0]!.cutFrom(...sim.nodes)
      await other!.put('a', '1')
      await expect(alone!.get('a')).rejects.toMatchObject({ code: 'UNAVAILABLE' })
      await sim.heal()
      expect(await alone!.get('a')).toBe('1')
    }))

  it('pauses machines and slows their disks', () =>
    simulate(CALM, async ({ nodes, connect }) => {
      const db = connect()
      await db.open()
      for (const node of nodes) node.slowDisk(200)
      const startMs = Date.now()
      await db.put('a', '1')
      expect(Date.now() - startMs).toBeGreaterThanOrEqual(200)
      for (const node of nodes) node.pause()
      const read = db.get('a')
      expect(await Promise.race([read, sleep(5_000, 'waits')])).toBe('waits')
      for (const node of nodes) node.resume()
      expect(await read).toBe('1')
    }))

  it('survives the loss of one disk, but not of two at once', () =>
    simulate(CALM, async (sim) => {
      await sim.connect().put('a', '1')
      sim.nodes[0]!.loseDisks()
      await sim.heal()
      expect(await sim.nodes[0]!.open().get('a')).toBe('1')
      for (const node of sim.nodes.slice(1)) node.loseDisks()
      await expect(sim.heal()).rejects.toThrow('did not recover')
    }))
})

describe('globals', () => {
  it('runs all kinds of timers in virtual order', () =>
    simulate(CALM, async () => {
      const fired: string[] = []
      const [startMs, startDate] = [performance.now(), new Date()]
      const note = (name: string) => void fired.push(`${name} ${Math.round(performance.now() - startMs)}`)
      const context = new AsyncLocalStorage<string>()
      context.run('context', () => setTimeout(() => note(context.getStore()!), 10))
      setTimeoutOfModule(note, 20, 'module').unref()
      clearTimeout(setTimeout(note, 1, 'cleared'))
      clearTimeout(Number(setTimeout(note, 1, 'cleared by id')))
      clearImmediate(setImmediate(note, 'cleared'))
      setImmediate(note, 'immediate')
      const interval = setInterval(note, 40, 'interval')
      const refreshed = setTimeout(note, 95, 'refreshed')
      const signal = AbortSignal.timeout(90)
      await expect(sleep(1_000, 0, { signal })).rejects.toMatchObject({ code: 'ABORT_ERR' })
      note(signal.reason.name)
      clearInterval(interval)
      refreshed.refresh()
      for await (const name of every(100, 'every')) if (fired.push(name) === 9) break
      await promisify(setTimeout)(10)
      while (performance.now() < startMs + 310) await immediate()
      context.disable()
      expect(fired.join()).toBe(
        'immediate 0,context 10,module 20,interval 40,interval 80,TimeoutError 90,refreshed 185,every,every',
      )
      expect(Date.now() - startDate.getTime()).toBeCloseTo(310, -1)
      expect([startDate instanceof Date, new Date(5).getTime()]).toEqual([true, 5])
    }))

  it('draws randomness from the seed', async () => {
    const drawn: unknown[][] = []
    const draw = async () => {
      const views = [getRandomValues(new Uint32Array(2)), crypto.getRandomValues(new Uint8Array(8)), randomBytes(8)]
      drawn.push([randomUUID(), crypto.randomUUID(), Math.random(), randomInt(5, 2 ** 40), ...views.map(String)])
    }
    for (const seeds of ['1', '1', '2']) await simulate({ seeds, faults: [] }, draw)
    expect(drawn[1]).toEqual(drawn[0])
    expect(drawn[2]!.filter((value) => drawn[0]!.includes(value))).toEqual([])
    expect(drawn[0]![0]).toMatch(/^[\da-f]{8}-[\da-f]{4}-4[\da-f]{3}-[89ab][\da-f]{3}-[\da-f]{12}$/)
  })

  it('keeps a function working that was copied during a run', async () => {
    let copied: typeof sleep | undefined
    await simulate({ seeds: '1..2', faults: [] }, async () => {
      copied ??= sleep
      const startMs = Date.now()
      await copied(5_000)
      expect(Date.now() - startMs).toBe(5_000)
    })
    expect(await copied!(1, 'real')).toBe('real')
  })

  it('stops virtual time for real work, and resolves in the order of the calls', () =>
    simulate(CALM, async (sim) => {
      const startMs = performance.now()
      const order: unknown[] = []
      const works = [() => sleep(20, 'slow'), async () => setTimeout === real.setTimeout, () => Promise.reject('no')]
      const push = (result: unknown) => order.push(result)
      await Promise.all(works.map((work) => sim.outside<unknown>(() => sim.outside<unknown>(work)).then(push, push)))
      expect(order).toEqual(['slow', true, 'no'])
      expect(performance.now()).toBe(startMs)
    }))
})

describe('failures', () => {
  it('names the calls with an unknown outcome before the faults', async () => {
    const { message } = await failureOf({ seeds: '1', ranges: 1, faults: [] }, async (sim) => {
      const db = sim.connect()
      await db.put('known', '1')
      const batch = [...'cdef'].map((key) => ({ type: 'del' as const, key }))
      let others: Promise<unknown> | undefined
      const transaction = db.transaction(async (tx) => {
        await tx.put('t', (await tx.get('known'))!)
        for (const node of sim.nodes) node.pause()
        others = Promise.allSettled([db.put('a', '1'), db.del('b'), db.batch(batch), db.add('n')])
      })
      await transaction.finally(() => others)
    })
    const [, calls] = /ended with OUTCOME_UNKNOWN.*?\n(.*)\nFaults:\n.*pause/s.exec(message)!
    expect(
      calls!
        .replace(/.* s +client-1 +/g, '')
        .split('\n')
        .sort(),
    ).toEqual(['add "n"', 'batch "c", "d", "e" and 1 more', 'del "b"', 'put "a"', 'transaction "t"'])
  })

  it('adds the seed and its faults to the error, and replays it with a watch, a mirror and 12 MiB', async () => {
    const error = await failureOf({ seeds: '1..5' }, async (sim) => {
      if (sim.seed < 2) return
      const db = sim.connect<string, Buffer>({ valueEncoding: 'buffer' })
      const mirror = await db.mirror()
      const next = db.watch().next()
      await db.put('large', Buffer.alloc(12 << 20, 1))
      await Promise.all([mirror.sync(), next])
      sim.kill(db)
      expect(`${mirror.get('large')!.length} at ${mirror.version}`).toBe('wrong')
    })
    expect(error).toMatchObject({ name: 'AssertionError', actual: expect.stringMatching(/^12582912 at/) })
    for (const text of [error.message, error.stack]) {
      expect(text).toMatch(/\nSeed 2 failed after [\d.]+ virtual seconds. Run it alone: CORDILLERA_SEEDS=2\n/)
      expect(text).toMatch(/ s {2}kill +client-1\nA second run ended the same way/)
    }
  })

  it.each<[string, (sim: Simulation) => unknown]>([
    ['The scenario did not end', (sim) => sim.connect().watch().next()],
    [
      'in a timer',
      () =>
        sleep(
          9,
          setTimeout(() => expect.unreachable('in a timer')),
        ),
    ],
    ['in a tick', () => sleep(9, void process.nextTick(() => expect.unreachable('in a tick')))],
    ['unhandled', () => void Promise.reject(new Error('unhandled'))],
    ["The scenario threw 'text'", () => Promise.reject('text')],
    ['frozen', () => Promise.reject(Object.freeze(new Error('frozen')))],
    ['due to timeout', () => sleep(9, AbortSignal.timeout(1)).then((signal) => signal.throwIfAborted())],
    [
      'cannot answer while',
      (sim) =>
        sim.nodes[0]!.open()
          .open()
          .then(() => sim.outside(() => sim.connect().get('a'))),
    ],
  ])('names the seed of the failure "%s"', async (text, act) => {
    const listeners = listenersNow()
    const { message } = await failureOf({ ...CALM, timeoutMs: 2_000 }, async (sim) => void (await act(sim)))
    expect(message).toMatch(new RegExp(`${text}[^]*Seed 1 failed[^]*the same way`))
    expect(listenersNow()).toEqual(listeners)
  })

  it('says that real I/O does not replay', async () => {
    const { message } = await failureOf({ ...CALM, timeoutMs: 2 ** 40 }, async () => {
      await readFile(import.meta.filename)
      throw new Error('after the file')
    })
    expect(message).toContain('does not replay reliably, because the scenario awaited real I/O')
  })

  it('says that state from an earlier run does not replay', async () => {
    let runs = 0
    const { message } = await failureOf(CALM, async () => expect(runs++).toBe(1))
    expect(message).toContain('did not replay: a second run passed')
  })

  it('refuses fake timers and a second simulation', async () => {
    const first = simulate(CALM, async () => {})
    expect(await failureOf(CALM, async () => {})).toMatchObject({ code: 'CONFIG_INVALID' })
    await first
    vi.useFakeTimers()
    expect(await failureOf(CALM, async () => {})).toMatchObject({ code: 'CONFIG_INVALID' })
  })

  it('lets the next simulation run while one hangs in outside()', async () => {
    let hung!: Promise<Error>
    const release = await new Promise<(value: unknown) => void>((onOutside) => {
      hung = failureOf(CALM, (sim) => sim.outside(() => new Promise<void>((end) => onOutside(() => end()))))
    })
    await simulate(CALM, async (sim) => {
      release(undefined)
      expect(await hung).toMatchObject({ code: 'CONFIG_INVALID' })
      await sim.connect().put('a', '1')
    })
  })

  it.each<object>([
    { seed: 1 },
    { seeds: '9..1' },
    { seeds: '' },
    { nodes: 0 },
    { ranges: 1.5 },
    { timeoutMs: Number.NaN },
    { faults: 'disk' },
    { faults: ['fire'] },
    { faults: ['loss'], nodes: 2 },
  ])('refuses the options %j', async (options) => {
    expect(await failureOf(options, async () => {})).toMatchObject({ code: 'BAD_REQUEST' })
  })

  it('takes the seeds from CORDILLERA_SEEDS', async () => {
    vi.stubEnv('CORDILLERA_SEEDS', '16..17')
    const seeds: number[] = []
    await simulate(CALM, async ({ seed }) => void seeds.push(seed))
    expect(seeds).toEqual([16, 17])
  })
})
