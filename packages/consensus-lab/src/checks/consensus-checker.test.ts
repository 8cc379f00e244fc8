import { expect, test } from 'vitest'
import { RAFT } from '../protocols/protocols.js'
import { ClusterUnderTest } from './cluster-under-test.js'
import { ConsensusChecker } from './consensus-checker.js'

test.each<[string, (checker: ConsensusChecker) => void]>([
  ['agreement', (checker) => checker.onDecided(2, 0, 'y')],
  ['validity', (checker) => checker.onDecided(2, 1, 'z')],
  ['durability', (checker) => checker.checkFinalState(2, ['y'])],
  ['once', (checker) => checker.checkFinalState(2, ['x', 'y', 'x'])],
])('the checker notices a violation of "%s"', (property, violate) => {
  const checker = new ConsensusChecker()
  checker.onProposed('x')
  checker.onProposed('y')
  checker.onDecided(1, 0, 'x')
  checker.acknowledged.add('x')
  checker.checkFinalState(1, ['x'])
  violate(checker)
  expect([...checker.violations.keys()]).toEqual([property])
})

test('a protocol that does nothing fails for lack of progress', async () => {
  const idle = { takesWrites: true, propose() {}, receive() {}, tick() {} }
  const violations = await new ClusterUnderTest({ name: 'idle', start: () => idle }, { seed: 1 }).check()
  expect([...violations.keys()]).toEqual(['progress'])
})

test('a retried write is in the log twice, and applied once', async () => {
  const cluster = await ClusterUnderTest.warm(RAFT, { seed: 1 })
  await cluster.write('x')
  await cluster.write('x')
  expect([...cluster.checker.chosen.values()].filter((value) => value === 'x')).toHaveLength(2)
  expect(await cluster.check()).toEqual(new Map())
})
