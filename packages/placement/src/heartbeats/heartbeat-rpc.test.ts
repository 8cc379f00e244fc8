import { PROTOCOL_NEWEST } from '@cordillera/base'
import * as v from 'valibot'
import { expect, it } from 'vitest'
import { HEARTBEAT, type Heartbeat, type RangeReport } from './heartbeat-rpc.js'

const report: RangeReport = {
  descriptor: { rangeId: 2, start: 'm', end: 'p', epoch: { version: 4, confVersion: 1 }, replicas: [] },
  term: 1,
  bytes: 2,
  isLoadKnown: true,
  readsPerSec: 3,
  writesPerSec: 4,
  readBytesPerSec: 8,
  writeBytesPerSec: 9,
  entriesPerSec: 0.5,
  diskBytes: 10,
  loadMaxPerSec: 5,
  unchangedMs: 6,
  unflushedBytes: 7,
  behind: [7],
}
const heartbeat: Heartbeat = {
  incarnation: 1,
  sequence: 3,
  isFull: true,
  ranges: [report],
  loadDrift: 1.05,
  utilization: { cpu: 0.5, link: 1, disk: 0 },
  bottlenecks: ['link'],
}
const withSplit = (kind: string, key: unknown) =>
  ({ ...heartbeat, ranges: [{ ...report, loadSplit: { kind, key } }] }) as Heartbeat

it('decodes an encoded heartbeat', () => {
  for (const sent of [heartbeat, withSplit('key', 'n'), withSplit('one-hot-key', 'm')]) {
    expect(v.parse(HEARTBEAT.request, HEARTBEAT.encodeRequest!(sent, PROTOCOL_NEWEST))).toEqual(sent)
  }
})

it('rejects malformed heartbeats', () => {
  const invalid = [
    ...[-1, Number.NaN, Number.POSITIVE_INFINITY].map((loadDrift) => ({ ...heartbeat, loadDrift })),
    { ...heartbeat, ranges: [{ ...report, bytes: -1 }] },
    withSplit('other', 'n'),
    withSplit('key', 7),
    withSplit('key', 'm'),
    withSplit('key', 'z'),
    withSplit('one-hot-key', 'a'),
  ]
  for (const body of [
    null,
    [],
    { ...heartbeat, ranges: [[]] },
    ...invalid.map((one) => HEARTBEAT.encodeRequest!(one, PROTOCOL_NEWEST)),
  ]) {
    expect(v.is(HEARTBEAT.request, body)).toBe(false)
  }
})

it('accepts replies with and without settings, and rejects malformed ones', () => {
  const early = { resync: true, membership: 'draining' }
  expect(v.parse(HEARTBEAT.reply, early)).toEqual(early)
  const late = {
    ...early,
    settings: {
      rangeSplitLoadPerSec: 0,
      snapshotBytesPerSecMax: 1,
      replicas: 3,
      watchHistoryMs: 4,
      watchHistoryBytesMax: 5,
    },
  }
  expect(v.parse(HEARTBEAT.reply, { ...late, more: 1 })).toEqual(late)
  const settings = { rangeSplitLoadPerSec: 1 }
  for (const body of [null, 7, {}, { resync: true }, { ...early, settings: null }, { ...early, settings }]) {
    expect(v.is(HEARTBEAT.reply, body)).toBe(false)
  }
})
