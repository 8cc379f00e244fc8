import { expect, test } from 'vitest'
import { CPU_VERDICTS, cpuFiguresOf, type Round, type Turn } from './figures.ts'

const turn = (perSec: number, other: Partial<Turn> = {}) => ({
  perSec,
  clientBusy: 0.4,
  quotasUsed: [1, 0.7, 0.7],
  ...other,
})
const ROUND = { three: turn(100), grown: turn(144), control: turn(180), alone: turn(90) }
const roundsWith = (turns: Partial<Round>, count = 4) => Array<Round>(count).fill({ ...ROUND, ...turns })
const figuresOf = (rounds: Round[], nodes = 6) => cpuFiguresOf({ plan: { nodes }, rounds, hasRested: true })

test('the ratios leave out the rounds of the warm-up', () => {
  expect(figuresOf([...roundsWith({ grown: turn(10) }), ...roundsWith({})])).toMatchObject({
    gain: 1.44,
    controlGain: 1.8,
    ofControl: 0.8,
    controlScaling: 1,
    verdict: CPU_VERDICTS.cpu,
  })
})

test.each<[keyof typeof CPU_VERDICTS, Round[]]>([
  ['clients', roundsWith({ control: turn(180, { clientBusy: 0.9 }) })],
  ['control', roundsWith({ control: turn(130) })],
  ['idle', roundsWith({ three: turn(100, { quotasUsed: [0.6, 0.4, 0.4] }) })],
  ['cold', [...roundsWith({ grown: turn(120) }, 2), ...roundsWith({}, 2)]],
  ['cold', [...roundsWith({ control: turn(150) }, 2), ...roundsWith({}, 2)]],
  ['cold', roundsWith({}, 3)],
])('a run has no verdict if the instrument is at fault: %s', (fault, rounds) => {
  expect(figuresOf(rounds).verdict).toBe(CPU_VERDICTS[fault])
})

test('a run has no verdict if placement was still at work', () => {
  const record = { plan: { nodes: 6 }, rounds: roundsWith({}), hasRested: false }
  expect(cpuFiguresOf(record).verdict).toBe(CPU_VERDICTS.moving)
})

test('the control of nine nodes must serve nearly three times as much as one of its clusters', () => {
  expect(figuresOf(roundsWith({}), 9).verdict).toBe(CPU_VERDICTS.control)
})
