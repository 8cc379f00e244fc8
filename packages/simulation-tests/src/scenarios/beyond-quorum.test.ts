import { Buffer } from 'node:buffer'
import { SeededRandom } from '@cordillera/base'
import { keyAtFraction, keyspacePrefix } from '@cordillera/ranges'
import type { SimulatedNode } from '@cordillera/simulator'
import { expect, test } from 'vitest'
import { SimulatedCluster } from '../simulated-cluster.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'

/** A range with a damaged majority may have lost acknowledged writes, so it must stop. */
const RANGES = 3
const KEYS = Array.from({ length: 12 }, (_, i) => `${keyspacePrefix('default')}${keyAtFraction(i / 12)}`)

/** Resolves with the value read, `written`, or an error code. */
function attempt(simulated: SimulatedCluster, machine: SimulatedNode, key: string, value?: string): Promise<string> {
  const deadlineMs = simulated.clock.now() + 1_000
  const { router } = machine.node!
  return simulated.settle(
    new Promise<string>((resolve) => {
      if (value !== undefined) {
        router.put(key, Buffer.from(value), deadlineMs, (error) => resolve(error?.code ?? 'written'))
        return
      }
      router.get(key, deadlineMs, (error, found) => {
        resolve(error?.code ?? (found === undefined ? 'nothing' : Buffer.from(found.value).toString()))
      })
    }),
    5_000,
  )
}

/** Corrupts every log segment, sparing only the last batch. */
function ruin(machine: SimulatedNode): void {
  const { logDisk } = machine
  const { lastWrittenThrough: last } = logDisk
  machine.hasBadDisk = true
  for (const name of logDisk.names()) {
    const end = name === last?.name ? last.position : logDisk.contents(name).length
    for (let offset = 4_096; offset < end; offset += 64) logDisk.flipBit(name, offset, offset % 8)
  }
}

test.each([1, 2, 3, 4, 5])(
  'seed %i: a damaged minority is repaired, and a damaged majority stops and is reported',
  async (seed) => {
    const simulated = new SimulatedCluster({
      seed,
      runTurns: eventLoopTurns,
      ranges: RANGES,
    })
    const { clock, machines } = simulated
    simulated.startAll()
    expect(await clock.runUntil(() => simulated.isReady(), 30_000)).toBe(true)
    const random = new SeededRandom(seed)
    for (let round = 0; round < 10; round++) {
      for (const key of KEYS) {
        expect(await attempt(simulated, machines[random.below(3)]!, key, `${key} ${round}`)).toBe('written')
      }
    }
    const [first, second, third] = machines as [SimulatedNode, SimulatedNode, SimulatedNode]
    // The first machine's replicas are replaced before the second machine is damaged.
    for (const ruined of [[first], [second], [first, second]]) {
      for (const machine of ruined) {
        ruin(machine)
        machine.crash('killed')
      }
      for (const machine of ruined) machine.start()
      await clock.run(10_000)
      const outcomes = new Set<string>()
      for (const key of KEYS) {
        const read = await attempt(simulated, third, key)
        outcomes.add(read === `${key} 9` ? 'right' : read)
        outcomes.add(await attempt(simulated, third, key, `${key} 9`))
      }
      const { health, findings } = await simulated.settle(third.node!.cluster(), 10_000)
      if (ruined.length === 1) {
        expect(outcomes).toEqual(new Set(['right', 'written']))
        expect(health).toBe('3 nodes live, every range has a leader')
      } else {
        for (const outcome of outcomes) expect(outcome).toMatch(/^(?:OUTCOME_UNKNOWN|UNAVAILABLE)$/)
        const stopped = findings.filter(({ cause }) => cause.includes('the replica is damaged on nodes'))
        expect(stopped.flatMap(({ ranges }) => ranges)).toHaveLength(RANGES + 1)
      }
    }
    expect([...simulated.checker.violations, ...simulated.failures]).toEqual([])
  },
)
