import { type RangeRecovery, SafePoint, systemKey } from '@cordillera/ranges'
import { decodeOracleRecord, encodeOracleRecord, ORACLE_KEY } from '@cordillera/timestamps'
import { expect, it } from 'vitest'
import { decodeRecoveries, RECOVERIES_KEY } from './recoveries.js'
import { rowsAfterRecovery, type StoreHighWaterMarks } from './system-rows.js'

const text = (value: string): Uint8Array => new TextEncoder().encode(value)
const recoveryOf = (version: number, nodeId = 2): RangeRecovery => {
  return { rangeId: 1, start: '', end: 'a', from: 1, version, survivor: 11, nodeId, successor: 900 }
}
const oracle = (bound: number): Uint8Array =>
  encodeOracleRecord({ bound, safePoint: SafePoint.of(5), clientsAt: 4, holders: [3], skipped: [] })
const here: StoreHighWaterMarks = { timestamp: 1_000, rangeId: 20, replicaId: 60, nodeId: 5, recoveries: [] }

function recovered(
  stored: Readonly<Record<string, readonly Uint8Array[]>>,
  seen: readonly StoreHighWaterMarks[],
  nodeId = 2,
) {
  const { timestamp, rows } = rowsAfterRecovery((key) => stored[key] ?? [], seen, recoveryOf(9_000, nodeId))
  const row = (key: string): Uint8Array => rows.find(([name]) => name === key)![1]
  const next = (name: string): number => Number(new TextDecoder().decode(row(systemKey('next', name))))
  const versions = decodeRecoveries(row(RECOVERIES_KEY)).map(({ version }) => version)
  return { timestamp, count: rows.length, record: decodeOracleRecord(row(ORACLE_KEY)), next, versions }
}

it('the oracle starts above everything that any store has seen', () => {
  const stored = { [ORACLE_KEY]: [oracle(700_000)] }
  const far = { ...here, timestamp: 50_000_000_000 }
  for (const seen of [
    [here, far],
    [far, here],
  ]) {
    const { timestamp, count, record } = recovered(stored, seen)
    expect(timestamp).toBeGreaterThan(far.timestamp)
    expect(record).toMatchObject({ safePoint: SafePoint.of(5), clientsAt: 4, holders: [3] })
    expect(record.bound).toBeGreaterThanOrEqual(timestamp + count - 1)
  }
})

it('the oracle starts above its last bound, even if that was not applied yet', () => {
  const stored = { [ORACLE_KEY]: [oracle(50_000_000_000), oracle(60_000_000_000)] }
  expect(recovered(stored, [here]).timestamp).toBeGreaterThan(60_000_000_000)
})

it('a damaged oracle record does not prevent a recovery', () => {
  expect(recovered({ [ORACLE_KEY]: [text('damaged')] }, [here]).timestamp).toBeGreaterThan(here.timestamp)
})

it('never reuses an id, even after two recoveries that do not know of each other', () => {
  const stored = {
    [systemKey('next', 'replica')]: [text('70'), text('90')],
    [systemKey('next', 'operator')]: [text('7')],
  }
  const first = recovered(stored, [here], 1)
  const second = recovered(stored, [here], 2)
  expect(first.next('replica')).toBeGreaterThan(900)
  expect(first.next('range')).toBeGreaterThan(here.rangeId)
  expect(first.next('node')).toBeGreaterThan(here.nodeId)
  for (const name of ['range', 'replica', 'operator', 'merge']) {
    expect(second.next(name) - first.next(name)).toBeGreaterThanOrEqual(2 ** 20)
  }
})

it('keeps earlier recoveries that any store has heard of', () => {
  const stored = { [RECOVERIES_KEY]: [text(JSON.stringify([recoveryOf(100), recoveryOf(200)]))] }
  const seen = [here, { ...here, recoveries: [recoveryOf(100), recoveryOf(300)] }]
  expect(recovered(stored, seen).versions).toEqual([100, 200, 300, 9_000])
})
