import { CordilleraError, silentLogger } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { etcdError, toEtcdError } from '@cordillera/etcd'
import { createServerDeps } from '@cordillera/server'
import { expect, test } from 'vitest'
import { EtcdCallMeter } from './etcd-call-meter.js'

test('an error has the same code in every protocol', () => {
  const { meter } = createServerDeps({ clock: new ManualClock(), logger: silentLogger })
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
