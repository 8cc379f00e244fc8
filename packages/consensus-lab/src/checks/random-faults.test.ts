import { expect, test } from 'vitest'
import { MULTI_PAXOS, PAXOS, PRIMARY_BACKUP, PROTOCOLS, RAFT } from '../protocols/protocols.js'
import type { Protocol } from '../protocols/replica.js'
import type { TraceEvent } from '../world/simulated-world.js'
import { runRandomFaults } from './random-faults.js'

const runSeeds = (protocol: Protocol) =>
  Promise.all(Array.from({ length: 6 }, (_, at) => runRandomFaults(protocol, { seed: at + 1 })))

test.each([PAXOS, MULTI_PAXOS, RAFT])('$name holds under random faults, and gets writes done', async (protocol) => {
  const reports = await runSeeds(protocol)
  expect(reports.flatMap(({ violations }) => violations)).toEqual([])
  expect(reports.reduce((sum, { acknowledged }) => sum + acknowledged, 0)).toBeGreaterThan(25)
})

test('primary-backup fails under the same faults', async () => {
  const reports = await runSeeds(PRIMARY_BACKUP)
  expect(reports.flatMap(({ violations }) => violations)).toContainEqual(expect.stringMatching(/^agreement/))
})

test.each(PROTOCOLS)('a seed of $name replays exactly, with or without a trace', async (protocol) => {
  const trace = async () => {
    const events: TraceEvent[] = []
    const report = await runRandomFaults(protocol, { seed: 3, onEvent: (event) => events.push(event) })
    return { report, events: JSON.stringify(events) }
  }
  const first = await trace()
  expect(await trace()).toEqual(first)
  expect(await runRandomFaults(protocol, { seed: 3 })).toEqual(first.report)
})
