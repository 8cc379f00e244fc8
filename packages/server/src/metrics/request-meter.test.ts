import { CordilleraError } from '@cordillera/base'
import { etcdError, toEtcdError } from '@cordillera/etcd'
import { expect, test, vi } from 'vitest'
import { EtcdCallMeter } from '../etcd/etcd-call-meter.js'
import { RequestMeter } from './request-meter.js'

test('the totals cover all protocols, and only faults of the cluster are errors', () => {
  const meter = new RequestMeter({ now: () => 0 })
  for (const status of [200, 404, 412, 429]) meter.recordKey('GET', status, 3)
  meter.record('connect', 'write', 504, 60_000, 10)
  const { boundsMs, counts, ...totals } = meter.totals()
  expect(totals).toEqual({ reads: 4, writes: 10, errors: 11 })
  expect([counts[boundsMs.indexOf(5)], counts.at(-1)]).toEqual([4, 10])
  expect([...meter.durations('')]).toContainEqual(['_sum{protocol="connect",operation="write"}', 600])
})

test('an error has the same code in every protocol', () => {
  const meter = new RequestMeter({ now: () => 0 })
  const calls = new EtcdCallMeter(meter)
  meter.recordKey('PUT', 507, 1)
  meter.recordEmbedded('write', 0, new CordilleraError('DISK_FULL'))
  calls.record('Put', toEtcdError(new CordilleraError('DISK_FULL')), 1)
  calls.record('Txn', toEtcdError(new CordilleraError('BATCH_TOO_LARGE')), 1)
  calls.record('Range', etcdError('compacted'), 1)
  calls.record('Watch', etcdError('stopped'), 1)
  expect([...meter.errors('')].filter(([, count]) => count > 0)).toEqual(
    ['http', 'etcd', 'embedded'].map((protocol) => [`{protocol="${protocol}",operation="write",code="DISK_FULL"}`, 1]),
  )
})

test('embedded calls that end together share one clock reading', async () => {
  const now = vi.fn(() => 5)
  const meter = new RequestMeter({ now })
  for (const readings of [1, 2]) {
    for (let i = 0; i < 100; i++) meter.recordEmbedded('read', 1, undefined)
    expect(now).toHaveBeenCalledTimes(readings)
    await Promise.resolve()
  }
})
