import { Buffer } from 'node:buffer'
import type { Version } from '@cordillera/base'
import { keyspacePrefix, type WriteGuard } from '@cordillera/ranges'
import { VirtualCluster } from '@cordillera/simulator'
import { expect, test } from 'vitest'
import { eventLoopTurns } from '../testing/event-loop-turns.js'

/** A node without peers cannot read the value behind a condition, before or after a kill. */
const TOTAL = `${keyspacePrefix('default')}total`

class Fixture {
  readonly cluster = new VirtualCluster({ seed: 3, runTurns: eventLoopTurns, nodes: 1, ranges: 1 })
  readonly machine = this.cluster.machines[0]!

  async until(condition: () => boolean): Promise<void> {
    expect(await this.cluster.clock.runUntil(condition, 60_000)).toBe(true)
  }

  async start(): Promise<void> {
    this.machine.start()
    await this.until(() => this.cluster.isReady())
  }

  put(value: string, guard?: WriteGuard): Promise<Version> {
    const { promise, resolve, reject } = Promise.withResolvers<Version>()
    const done = (error: unknown, version: Version) => (error ? reject(error) : resolve(version))
    this.machine.node!.router.put(TOTAL, Buffer.from(value), this.cluster.clock.now() + 20_000, done, { guard })
    return this.cluster.settle(promise, 30_000)
  }

  get(): Promise<string | undefined> {
    const { promise, resolve, reject } = Promise.withResolvers<string | undefined>()
    this.machine.node!.router.get(TOTAL, this.cluster.clock.now() + 20_000, (error, found) =>
      error ? reject(error) : resolve(found && Buffer.from(found.value).toString()),
    )
    return this.cluster.settle(promise, 30_000)
  }

  /** Starts a node whose value is only in the engine, and returns the value's version. */
  async startWithFlushedValue(): Promise<Version> {
    await this.start()
    const version = await this.put('old')
    this.machine.close()
    await this.until(() => this.machine.status.kind === 'down')
    await this.start()
    return version
  }
}

async function killedAfterConditionalWrite(): Promise<Fixture> {
  const fixture = new Fixture()
  await fixture.put('new', { ifVersion: await fixture.startWithFlushedValue() })
  fixture.machine.crash('killed')
  return fixture
}

test.each(['shortage', 'flipped bit'] as const)('a replay waits for the end of a %s', async (cause) => {
  const fixture = await killedAfterConditionalWrite()
  const { cluster, machine } = fixture
  machine.failStateReads(cause, 'total')
  machine.start()
  await cluster.clock.run(10_000)
  if (cause === 'shortage') machine.heal()
  expect(await fixture.get()).toBe('new')
})

test('a replay that needs a damaged value stops the store, and loses nothing', async () => {
  const fixture = await killedAfterConditionalWrite()
  const { machine } = fixture
  for (let i = 0; i < 2; i++) {
    machine.failStateReads('damage', 'total')
    machine.start()
    await fixture.until(() => machine.status.kind === 'failed')
    expect(machine.status).toMatchObject({ error: { code: 'STATE_DAMAGED' } })
  }
  await fixture.start()
  expect(await fixture.get()).toBe('new')
})

test.each(['shortage', 'flipped bit'] as const)('a new write waits for the end of a %s too', async (cause) => {
  const fixture = new Fixture()
  const { cluster, machine } = fixture
  const ifVersion = await fixture.startWithFlushedValue()
  machine.failStateReads(cause, 'total')
  if (cause === 'shortage') cluster.clock.after(3_000, () => machine.heal())
  await fixture.put('new', { ifVersion })
  expect(await fixture.get()).toBe('new')
})

test('a write that was refused because of damage stays refused once the value is readable', async () => {
  const fixture = new Fixture()
  const ifVersion = await fixture.startWithFlushedValue()
  fixture.machine.failStateReads('damage', 'total')
  await expect(fixture.put('new', { ifVersion })).rejects.toMatchObject({ code: 'STATE_DAMAGED' })
  fixture.machine.crash('power-lost')
  await fixture.start()
  expect(await fixture.get()).toBe('old')
})
