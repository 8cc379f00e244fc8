import { expect, test } from 'vitest'
import { refused } from '../testing/recorded-calls.js'
import { decideNext, type RequestAttempt, type RequestOutcome } from './route-decision.js'

/** Two writes sent to node 1 while node 4 is down. */
function attempt(parts: Partial<RequestAttempt> = {}): RequestAttempt {
  return {
    kind: 'write',
    count: 2,
    node: 1,
    mayBeProposed: false,
    isRouteStale: false,
    leader: { mayFollow: (node) => node !== 4 },
    ...parts,
  }
}

const written: RequestOutcome = { kind: 'written', outcomes: [7, 8] }
const values: RequestOutcome = { kind: 'values', values: [undefined, undefined] }
const scanned: RequestOutcome = { kind: 'scanned', entries: [], more: false }

test.each<[string, RequestOutcome, Partial<RequestAttempt>, string]>([
  ['a written reply', written, {}, 'answer settle'],
  ['values', values, { kind: 'read' }, 'answer settle'],
  ['fewer values than asked', { kind: 'values', values: [undefined] }, { kind: 'read' }, 'answer settle'],
  ['a page', scanned, { kind: 'scan', count: 1 }, 'answer settle'],

  ['a write with too few versions', { kind: 'written', outcomes: [7] }, {}, 'may-be-proposed rotate'],
  ['a write answered with values', values, {}, 'may-be-proposed rotate'],
  ['a read answered with versions', written, { kind: 'read' }, 'retry rotate'],
  ['a read answered with no value at all', { kind: 'values', values: [] }, { kind: 'read' }, 'retry rotate'],
  ['a read answered with too many values', values, { kind: 'read', count: 1 }, 'retry rotate'],
  ['an empty page that claims more entries', { ...scanned, more: true }, { kind: 'scan' }, 'retry rotate'],

  ['a write whose connection was lost', { kind: 'lost' }, {}, 'may-be-proposed rotate'],
  ['a write with an unknown outcome', { kind: 'unknown' }, {}, 'may-be-proposed rotate'],
  ['a read whose connection was lost', { kind: 'lost' }, { kind: 'read' }, 'retry rotate'],
  ['a read with an unknown outcome', { kind: 'unknown' }, { kind: 'read' }, 'retry rotate'],
  ['a scan whose connection was lost', { kind: 'lost' }, { kind: 'scan' }, 'retry rotate'],
  ['an expired snapshot', refused('snapshot-expired', 1), { kind: 'scan' }, 'expired settle'],
  ['a write that was not sent', { kind: 'not-sent' }, {}, 'retry rotate'],

  ['not the leader, no hint', refused('not-leader'), {}, 'retry rotate'],
  ['not the leader, with a hint', refused('not-leader', 2), {}, 'retry follow 2'],
  ['a hint to a node asked just now', refused('not-leader', 2), { leader: { mayFollow: () => false } }, 'retry rotate'],
  ['a hint to a node that is down', refused('not-leader', 4), {}, 'retry rotate'],
  ['a hint to the node itself', refused('not-leader', 1), {}, 'retry stay'],
  ['a replaced proposal, with a hint', refused('lost', 3), {}, 'retry follow 3'],
  ['a replaced proposal, the same leader again', refused('lost', 1), {}, 'retry stay'],
  ['no replica there', refused('no-range'), {}, 'retry rotate'],
  ['no replica there, with a hint', refused('no-range', 2), {}, 'retry follow 2'],
  ['a closing node', refused('closing'), {}, 'retry rotate'],
  ['a closing node that still leads', refused('closing', 1), {}, 'retry rotate'],
  ['a closing node that gave its leadership away', refused('closing', 2), {}, 'retry follow 2'],
  ['an overloaded leader', refused('overloaded', 1), {}, 'retry stay'],
  ['an overloaded leader, with another hint', refused('overloaded', 2), {}, 'retry stay'],
  ['a damaged value', refused('damaged', 1), { kind: 'read' }, 'unreadable settle'],
  ['a scan over something that cannot be read now', refused('unreadable', 1), { kind: 'scan' }, 'unreadable settle'],
  ['full disks', refused('disk-full', 1), {}, 'disk-full settle'],
  [
    'full disks, for a write that may have been proposed',
    refused('disk-full', 1),
    { mayBeProposed: true },
    'retry stay',
  ],
  [
    'a mismatch with newer descriptors, from the leader',
    refused('epoch-mismatch', 1),
    { isRouteStale: true },
    'retry keep',
  ],
  [
    'a mismatch with newer descriptors, from a follower',
    refused('epoch-mismatch', 2),
    { isRouteStale: true },
    'retry follow 2',
  ],
  [
    'a mismatch with newer descriptors and no leader',
    refused('epoch-mismatch'),
    { isRouteStale: true },
    'retry rotate',
  ],
  ['a mismatch without newer descriptors', refused('epoch-mismatch', 1), {}, 'retry stay'],
])('%s', (_name, outcome, parts, expected) => {
  const { operations, next } = decideNext(outcome, attempt(parts))
  expect(`${operations} ${typeof next === 'object' ? `follow ${next.follow}` : next}`).toBe(expected)
})
