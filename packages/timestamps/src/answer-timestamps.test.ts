import { SafePoint } from '@cordillera/ranges'
import type { RangeReply, TimestampsRequest } from '@cordillera/rpc'
import { expect, test } from 'vitest'
import { answerTimestamps, type LeadershipCheck } from './answer-timestamps.js'

const TERM = 4
const ISSUED = { kind: 'timestamps', first: 9, safePoint: SafePoint.of(2) }

function askInTerm(term: number, whenDue = (send: () => void): void => send()) {
  const rounds: ((reply: RangeReply) => void)[] = []
  const replies: RangeReply[] = []
  const leader: LeadershipCheck = {
    isConfirmedBy: (senderReplica) => senderReplica.term === TERM,
    tryConfirmWith: () => false,
    confirm: (_entries, done) => rounds.push(done),
    refused: (reason) => ({ kind: 'refused', reason, leader: 1, descriptors: [] }),
  }
  const request: TimestampsRequest = {
    kind: 'timestamps',
    rangeId: 1,
    nodeId: 2,
    replicaId: 2,
    term,
    count: 1,
    oldestSnapshot: 0,
    hasSnapshots: false,
  }
  answerTimestamps(request, leader, { issue: () => ISSUED, whenDue }, (reply) => replies.push(reply))
  return { rounds, replies }
}

test("a request from a voter in the leader's term needs no round", () => {
  expect(askInTerm(TERM)).toEqual({ rounds: [], replies: [ISSUED] })
})

test('any other request is answered in the turn in which a new round succeeds', () => {
  const { rounds, replies } = askInTerm(0)
  expect(replies).toEqual([])
  rounds[0]!({ kind: 'indexed', index: 7 })
  expect(replies).toEqual([ISSUED])
})

test('a deposed leader issues nothing', () => {
  const { rounds, replies } = askInTerm(TERM + 1)
  rounds[0]!({ kind: 'refused', reason: 'not-leader', leader: 2, descriptors: [] })
  expect(replies).toMatchObject([{ reason: 'not-leader' }])
})

test('timestamps are sent only when they are due', () => {
  const due: (() => void)[] = []
  const { replies } = askInTerm(TERM, (send) => due.push(send))
  expect(replies).toEqual([])
  due[0]!()
  expect(replies).toEqual([ISSUED])
})
