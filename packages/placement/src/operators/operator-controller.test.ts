import { CordilleraError, type ErrorCode, type Key, silentLogger, sleep } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import type { TableRow } from '@cordillera/router'
import { describe, expect, it, vi } from 'vitest'
import type { NodeTask, OperatorTask } from './operator.js'
import { BY_COMMAND, OperatorController } from './operator-controller.js'

/** A system table whose operations take 5 ms. */
class FakeSystemTable {
  readonly rows = new Map<Key, TableRow>()
  readonly #clock: ManualClock
  #version = 0
  /** The next writes fail with these codes. */
  failures: ErrorCode[] = []

  constructor(clock: ManualClock) {
    this.#clock = clock
  }

  async list(prefix: Key): Promise<TableRow[]> {
    await this.#pass()
    return [...this.rows.values()].filter(({ key }) => key.startsWith(prefix))
  }

  async get(key: Key): Promise<TableRow | undefined> {
    await this.#pass()
    return this.rows.get(key)
  }

  async put(key: Key, value: unknown, ifVersion: number): Promise<number> {
    await this.#pass()
    const code = this.failures.shift()
    if (code !== undefined && code !== 'OUTCOME_UNKNOWN') throw new CordilleraError(code)
    if ((this.rows.get(key)?.version ?? 0) !== ifVersion) throw new CordilleraError('VERSION_MISMATCH')
    const version = ++this.#version
    this.rows.set(key, { key, version, value: JSON.parse(JSON.stringify(value)) })
    if (code !== undefined) throw new CordilleraError(code)
    return version
  }

  async delete(key: Key): Promise<void> {
    await this.#pass()
    this.rows.delete(key)
  }

  states(): string[] {
    return [...this.rows.values()].map(({ value }) => (value as { readonly state: string }).state)
  }

  #pass(): Promise<void> {
    return new Promise((resolve) => this.#clock.after(5, resolve))
  }
}

function world() {
  const clock = new ManualClock()
  const table = new FakeSystemTable(clock)
  const performed: OperatorTask[] = []
  const abandoned: OperatorTask[] = []
  /** The next attempts fail with these codes or errors. */
  const outcomes: (ErrorCode | Error)[] = []
  let lastId = 0
  const driver = (): OperatorController =>
    new OperatorController({
      table,
      clock,
      logger: silentLogger,
      ids: { allocate: () => new Promise((resolve) => clock.after(5, () => resolve(++lastId))) },
      actions: {
        perform: async (task) => {
          await sleep(clock, 100)
          performed.push(task)
          const outcome = outcomes.shift()
          if (outcome !== undefined) throw typeof outcome === 'string' ? new CordilleraError(outcome) : outcome
          return undefined
        },
        abandon: async (task) => {
          abandoned.push(task)
        },
      },
    })
  return { clock, table, performed, abandoned, outcomes, operators: driver(), driver }
}

/** How long an operator on a range may stall. */
const DEADLINE_MS = 600_000
const transfer = (rangeId: number): OperatorTask => ({ kind: 'transfer-leader', rangeId, nodeId: 2 })
const merge: OperatorTask = { kind: 'merge', rangeId: 5, rightId: 6, key: 'k', attempt: 1 }
const onNode = (kind: NodeTask['kind']): NodeTask => ({ kind, nodeId: 3 })
const start = (operators: OperatorController, task: OperatorTask) => operators.start(task, 'a test')
const codeOf = (error: unknown): string => (error instanceof CordilleraError ? error.code : String(error))

describe('operators', () => {
  it('are durable before they run, and run once', async () => {
    const { clock, table, performed, operators } = world()
    const { operatorId } = await clock.run(start(operators, transfer(5)))
    expect([table.states(), performed]).toEqual([['running'], []])
    expect(await clock.run(operators.await(operatorId, DEADLINE_MS))).toMatchObject({ state: 'done' })
    expect([table.states(), performed]).toEqual([['done'], [transfer(5)]])
  })

  it('neither run nor block their range if they cannot be stored', async () => {
    const { clock, table, performed, operators } = world()
    table.failures = ['UNAVAILABLE']
    await expect(clock.run(start(operators, transfer(5)))).rejects.toMatchObject({ code: 'UNAVAILABLE' })
    await clock.run(start(operators, transfer(5)))
    await clock.drain()
    expect(performed).toEqual([transfer(5)])
  })

  it.each([
    [transfer(5), transfer(5)],
    [merge, transfer(6)],
    [transfer(5), merge],
    [onNode('decommission'), onNode('decommission')],
    [onNode('recommission'), onNode('drain')],
  ])('conflict on the same range or node: %o, then %o', async (first, second) => {
    const { clock, operators } = world()
    const both = [start(operators, first), start(operators, second)].map((one) => one.then(() => 'started', codeOf))
    expect(await clock.run(Promise.all(both))).toEqual(['started', 'CONFLICT'])
    expect(await clock.run(start(operators, second).then(() => 'started', codeOf))).toBe('CONFLICT')
    await clock.run(operators.await(1, DEADLINE_MS))
    expect(await clock.run(start(operators, second).then(() => 'started', codeOf))).toBe('started')
  })

  it('run concurrently on different ranges and nodes', async () => {
    const { clock, operators } = world()
    const tasks = [transfer(5), transfer(7), onNode('drain'), { ...onNode('drain'), nodeId: 5 }]
    await clock.run(Promise.all(tasks.map((task) => start(operators, task))))
    expect(operators.list().map(({ state }) => state)).toEqual(Array(4).fill('running'))
  })

  it('retry transient errors and fail on a final one', async () => {
    const { clock, outcomes, performed, operators } = world()
    outcomes.push('UNAVAILABLE', 'OUTCOME_UNKNOWN', 'CONFLICT')
    const { operatorId } = await clock.run(start(operators, transfer(5)))
    const ended = await clock.run(operators.await(operatorId, DEADLINE_MS))
    expect(ended).toMatchObject({ state: 'failed', error: { code: 'CONFLICT' } })
    expect(performed.length).toBe(3)
  })

  it('fail and free their range if an attempt meets a bug', async () => {
    const { clock, outcomes, operators } = world()
    outcomes.push(new TypeError('a bug'))
    const { operatorId } = await clock.run(start(operators, transfer(5)))
    const ended = await clock.run(operators.await(operatorId, DEADLINE_MS))
    expect(ended).toMatchObject({ state: 'failed', error: { code: 'INTERNAL' } })
    expect(operators.of('range 5')).toBeUndefined()
  })

  it('outlast their deadline while they copy a range over a slow link', async () => {
    const { clock, outcomes, operators } = world()
    outcomes.push(...new Array<Error>(2_000).fill(new CordilleraError('UNAVAILABLE', { details: { isCopying: true } })))
    const { operatorId } = await clock.run(start(operators, merge))
    expect(await clock.run(operators.await(operatorId, 10 * DEADLINE_MS))).toMatchObject({ state: 'done' })
  })

  it('fail at their deadline and undo partial work', async () => {
    const { clock, outcomes, abandoned, operators } = world()
    outcomes.push(...new Array<ErrorCode>(2_000).fill('UNAVAILABLE'))
    const { operatorId } = await clock.run(start(operators, merge))
    const ended = await clock.run(operators.await(operatorId, 2 * DEADLINE_MS))
    expect(ended).toMatchObject({ state: 'failed', error: { code: 'UNAVAILABLE' } })
    expect([abandoned, ended.endedAtMs! - ended.startedAtMs >= DEADLINE_MS]).toEqual([[merge], true])
  })

  it('give up a transfer after two minutes, so that its range is free again', async () => {
    const { clock, outcomes, operators } = world()
    outcomes.push(...new Array<ErrorCode>(2_000).fill('UNAVAILABLE'))
    const { operatorId } = await clock.run(start(operators, transfer(5)))
    expect(await clock.run(operators.await(operatorId, 125_000))).toMatchObject({ state: 'failed' })
  })

  const left = (rangesLeft: number) => new CordilleraError('UNAVAILABLE', { details: { rangesLeft } })

  it.each([
    ['go on while fewer ranges are left', (attempt: number) => 9 - Math.floor(attempt / 100), 'done'],
    ['fail if ranges only come and go', (attempt: number) => 9 - (attempt % 2), 'failed'],
  ])('%s', async (_, rangesLeft, state) => {
    const { clock, outcomes, operators } = world()
    outcomes.push(...Array.from({ length: 400 }, (_, attempt) => left(rangesLeft(attempt))))
    const { operatorId } = await clock.run(start(operators, onNode('drain')))
    expect(await clock.run(operators.await(operatorId, DEADLINE_MS))).toMatchObject({ state })
  })

  it('go on under a driver whose wall clock is past the stored deadline', async () => {
    const { clock, operators, driver } = world()
    const { operatorId, deadlineMs } = await clock.run(start(operators, onNode('drain')))
    operators.close()
    vi.spyOn(clock, 'wallMs').mockReturnValue(deadlineMs + 1)
    const next = driver()
    await clock.run(next.load())
    expect(await clock.run(next.await(operatorId, DEADLINE_MS))).toMatchObject({ state: 'done' })
  })

  it('end when they are cancelled', async () => {
    const { clock, outcomes, abandoned, operators } = world()
    outcomes.push('UNAVAILABLE')
    const { operatorId } = await clock.run(start(operators, merge))
    await clock.run(operators.cancel(operatorId))
    expect(await clock.run(operators.await(operatorId, DEADLINE_MS))).toMatchObject({ state: 'cancelled' })
    expect(abandoned).toEqual([merge])
    expect(await clock.run(operators.cancel(operatorId))).toMatchObject({ state: 'cancelled' })
  })

  it('cannot be cancelled once they are done', async () => {
    const { clock, operators } = world()
    const { operatorId } = await clock.run(start(operators, merge))
    await clock.run(operators.await(operatorId, DEADLINE_MS))
    await expect(clock.run(operators.cancel(operatorId))).rejects.toMatchObject({ code: 'CONFLICT' })
  })

  it('stay cancelled under the next driver', async () => {
    const { clock, table, outcomes, performed, operators, driver } = world()
    outcomes.push('UNAVAILABLE')
    const { operatorId } = await clock.run(start(operators, merge))
    await clock.run(operators.cancel(operatorId))
    operators.close()
    await clock.drain()
    performed.splice(0)
    const next = driver()
    await clock.run(next.load())
    expect(await clock.run(next.await(operatorId, DEADLINE_MS))).toMatchObject({ state: 'cancelled' })
    expect([performed, table.states()]).toEqual([[], ['cancelled']])
  })

  it.each<ErrorCode[]>([[], ['OUTCOME_UNKNOWN'], ['UNAVAILABLE']])(
    'store their final state despite a concurrent cancellation (%s)',
    async (...failures) => {
      for (let afterMs = 95; afterMs < 112; afterMs++) {
        const { clock, table, operators } = world()
        const { operatorId } = await clock.run(start(operators, transfer(5)))
        await clock.run(sleep(clock, afterMs))
        table.failures = [...failures]
        const cancelled = operators.cancel(operatorId).catch(codeOf)
        const { state } = await clock.run(operators.await(operatorId, DEADLINE_MS))
        await clock.run(cancelled)
        await clock.drain()
        expect([afterMs, table.states()]).toEqual([afterMs, [state]])
      }
    },
  )

  it('report success only once it is durable', async () => {
    const { clock, table, operators } = world()
    const { operatorId } = await clock.run(start(operators, transfer(5)))
    table.failures = ['UNAVAILABLE', 'OUTCOME_UNKNOWN']
    expect(await clock.run(operators.await(operatorId, DEADLINE_MS))).toMatchObject({ state: 'done' })
    expect([table.failures, table.states()]).toEqual([[], ['done']])
  })

  it('resume unchanged under the next driver', async () => {
    const { clock, performed, operators, driver } = world()
    const { operatorId } = await clock.run(start(operators, transfer(5)))
    operators.close()
    const next = driver()
    await clock.run(next.load())
    await expect(clock.run(start(next, transfer(5)))).rejects.toMatchObject({ code: 'CONFLICT' })
    expect(await clock.run(next.await(operatorId, DEADLINE_MS))).toMatchObject({ state: 'done', task: transfer(5) })
    await clock.drain()
    // The deposed driver may have finished its attempt too.
    expect(performed.length).toBeLessThanOrEqual(2)
  })

  it('are adopted after a write by a deposed driver or with an unknown outcome', async () => {
    const { clock, table, performed, operators, driver } = world()
    const next = driver()
    await clock.run(next.load())
    const { operatorId } = await clock.run(start(operators, transfer(5)))
    operators.close()
    table.failures = ['OUTCOME_UNKNOWN']
    const unknown = start(next, transfer(7))
    await expect(clock.run(unknown)).rejects.toMatchObject({ code: 'OUTCOME_UNKNOWN' })
    const own = clock.run(start(next, transfer(9)))
    await clock.run(next.refresh())
    await own
    for (const id of [operatorId, operatorId + 1, operatorId + 2]) {
      expect(await clock.run(next.await(id, DEADLINE_MS))).toMatchObject({ state: 'done' })
    }
    performed.splice(0)
    await clock.run(next.refresh())
    await clock.drain()
    expect([performed, table.states()]).toEqual([[], ['done', 'done', 'done']])
  })

  it('do not count as recent if their end time is far in the future', async () => {
    const { clock, table, driver } = world()
    await clock.run(start(driver(), transfer(5)))
    await clock.drain()
    const [[key, row]] = [...table.rows] as [[Key, TableRow]]
    const ended = row.value as { endedAtMs: number }
    for (const [aheadMs, count] of [
      [0, 1],
      [600_000, 0],
    ] as const) {
      table.rows.set(key, { ...row, value: { ...ended, endedAtMs: ended.endedAtMs + aheadMs } })
      const next = driver()
      await clock.run(next.load())
      expect(next.recent(10_000, 10_000)).toHaveLength(count)
    }
  })

  it('are marked as last only if no later one has the same range', async () => {
    const { clock, operators } = world()
    for (const rangeId of [5, 7, 5]) {
      await clock.run(start(operators, transfer(rangeId)))
      await clock.drain()
    }
    const recent = operators.recent(10_000, 10_000).sort((a, b) => a.operatorId - b.operatorId)
    expect(recent.map(({ state, isLast }) => [state, isLast])).toEqual([
      ['done', false],
      ['done', true],
      ['done', true],
    ])
  })

  it('are deleted once 200 newer ones have ended', async () => {
    const { clock, table, operators } = world()
    for (let i = 0; i < 210; i++) {
      const { operatorId } = await clock.run(start(operators, transfer(i)))
      await clock.run(operators.await(operatorId, DEADLINE_MS))
    }
    await clock.drain()
    expect([table.rows.size, operators.list().length, operators.list()[0]?.operatorId]).toEqual([200, 200, 210])
  })
})

describe('an operator that a deposed driver stores late', () => {
  async function storedLate() {
    const { clock, operators: deposed, driver, ...rest } = world()
    const next = driver()
    await clock.run(next.load())
    deposed.close()
    const { operatorId } = await clock.run(start(deposed, onNode('drain')))
    return { clock, deposed, next, operatorId, ...rest }
  }

  it('is taken over when a client asks for it', async () => {
    const { clock, next, operatorId } = await storedLate()
    expect(await clock.run(next.await(operatorId, DEADLINE_MS))).toMatchObject({ state: 'done' })
  })

  it('can be shown and cancelled while another operator has its node', async () => {
    const { clock, next, operatorId, performed } = await storedLate()
    await clock.run(start(next, onNode('undrain')))
    expect(await clock.run(next.await(operatorId, 0))).toMatchObject({ state: 'running' })
    await clock.run(next.cancel(operatorId))
    await clock.drain()
    expect(await clock.run(next.await(operatorId, DEADLINE_MS))).toMatchObject({ state: 'cancelled' })
    expect(performed).toEqual([onNode('undrain')])
  })

  it('ends if that driver also stores a cancellation', async () => {
    const { clock, deposed, next, operatorId, outcomes } = await storedLate()
    outcomes.push('UNAVAILABLE')
    await clock.run(next.refresh())
    await clock.run(deposed.cancel(operatorId))
    await clock.run(next.refresh())
    expect(await clock.run(next.await(operatorId, DEADLINE_MS))).toMatchObject({ state: 'cancelled' })
  })
})

it('a long operator is remembered although hundreds of later ones ended before it', async () => {
  const { clock, operators, outcomes, driver } = world()
  outcomes.push('UNAVAILABLE')
  const { operatorId } = await clock.run(start(operators, onNode('decommission')))
  await clock.run(Promise.all(Array.from({ length: 210 }, (_, i) => start(operators, transfer(i + 2)))))
  await clock.drain()
  const next = driver()
  await clock.run(next.load())
  for (const one of [operators, next])
    expect(await clock.run(one.await(operatorId, 0))).toMatchObject({ state: 'done' })
})

it('a wave of automatic operators displaces no command, and the rules see all of it', async () => {
  const { clock, operators } = world()
  const { operatorId } = await clock.run(operators.start(onNode('undrain'), BY_COMMAND))
  await clock.run(Promise.all(Array.from({ length: 210 }, (_, i) => start(operators, transfer(i + 2)))))
  await clock.drain()
  expect(operators.recent(10_000, 10_000)).toHaveLength(211)
  expect(await clock.run(operators.await(operatorId, 0))).toMatchObject({ state: 'done' })
})
