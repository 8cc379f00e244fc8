import { NO_BYTES, SeededRandom } from '@cordillera/base'
import { type Change, spanContains } from '@cordillera/ranges'
import { expect, it } from 'vitest'
import type { AnswerPart, QueryAnswer } from '../messages/watch-rpcs.js'
import { SpanFrontier } from './span-frontier.js'

const ALL = { start: '0', end: '6' }
const LAST = 12
/** Every key changes at every version. */
const CHANGES = Array.from({ length: LAST }, (_, i) =>
  [...'012345'].map((key): Change => ({ type: 'del', key, version: i + 1, value: NO_BYTES })),
)

function answer(given: Partial<AnswerPart>): QueryAnswer {
  const part: AnswerPart = {
    ...ALL,
    since: 0,
    through: 0,
    status: 'complete',
    rangeId: 2,
    replicas: 3,
    isLeader: true,
    ...given,
  }
  const changes = CHANGES.slice(part.since, part.through).flat()
  return { parts: [part], changes: changes.filter(({ key }) => spanContains(part, key)) }
}

it('releases each version once and whole, however the answers overlap', () => {
  for (let seed = 1; seed <= 50; seed++) {
    const random = new SeededRandom(seed)
    const frontier = new SpanFrontier([ALL], 0)
    const released: (readonly Change[])[] = []
    while (frontier.reached(LAST) < LAST) {
      const [start, since] = [random.below(6), random.below(LAST)]
      const end = start + 1 + random.below(6 - start)
      frontier.add(1, answer({ start: `${start}`, end: `${end}`, since, through: since + random.below(6) }), 0)
      released.push(...(frontier.tryTake(LAST)?.items ?? []).map(({ events }) => events))
    }
    expect(released).toEqual(CHANGES)
  }
})

it('stops reading ahead when too much waits for another subspan', () => {
  const frontier = new SpanFrontier([ALL], 0)
  frontier.add(1, answer({ end: '3', through: 5 }), 0)
  expect(frontier.behind(LAST, 1 << 20)).toMatchObject([{ since: 5 }, { since: 0 }])
  expect(frontier.behind(LAST, 100)).toMatchObject([{ start: '3' }])
})

it.each([
  ['all replicas lack the changes', 3, 0],
  ['the last replica stays away', 2, 20_000],
])('gives up once %s', (_, lastNode, atMs) => {
  const frontier = new SpanFrontier([ALL], 0)
  for (const node of [1, 2, 1]) frontier.add(node, answer({ status: 'missing' }), 0)
  expect(frontier.isCompacted).toBe(false)
  frontier.add(lastNode, answer({ status: 'missing' }), atMs)
  expect(frontier.isCompacted).toBe(true)
})

it('passes an idle span only if it has its last change, and asks the reported leader once', () => {
  const frontier = new SpanFrontier([ALL], 4)
  const idle = [
    { start: '0', end: '3', since: 4, rangeId: 0, leader: 0 },
    { start: '3', end: '6', since: 5, rangeId: 7, leader: 2 },
  ]
  frontier.passIdle(idle, LAST)
  const behind = frontier.behind(LAST, 0)
  expect(behind).toMatchObject([{ start: '3', since: 4, leader: 2 }])
  behind[0]!.leader = 0
  frontier.passIdle(idle, LAST)
  expect(frontier.behind(LAST, 0)).toMatchObject([{ leader: 0 }])
})

it('counts a range once, however many separate spans it has recorded', () => {
  const frontier = new SpanFrontier([ALL], 0)
  for (const start of [0, 2, 4]) frontier.add(1, answer({ start: `${start}`, end: `${start + 1}`, through: 1 }), 0)
  expect(frontier.rangeCount).toBe(1)
})
