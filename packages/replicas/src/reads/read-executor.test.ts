import { promised } from '@cordillera/base'
import { SafePoint } from '@cordillera/ranges'
import type { RangeReply, ScanRequest } from '@cordillera/rpc'
import { expect, it } from 'vitest'
import type { ReplicaContext } from '../context.js'
import { ReadExecutor } from './read-executor.js'

it('refuses a scan through intents if its replica is emptied between two of its pages', async () => {
  const scan = async () => {
    if (!replica.isServing) return { entries: [], more: false }
    replica.isServing = false
    return { entries: [{ key: 'a', version: 1, value: new Uint8Array(1) }], more: true }
  }
  const replica = {
    isServing: true,
    state: { descriptor: { start: '', end: null } },
    shared: { stateStore: { safePoint: SafePoint.ZERO, scan } },
    refused: (reason: string) => ({ kind: 'refused', reason }),
  }
  const reads = new ReadExecutor(
    replica as unknown as ReplicaContext,
    () => true,
    () => {},
  )
  const request = { kind: 'scan', start: '', end: null, at: 5, limit: 1, bytesMax: 100 } as ScanRequest
  const deleted = new Map([['a', undefined]])
  const reply = await promised<RangeReply>((done) => reads.read(request, (answer) => done(undefined, answer), deleted))
  expect(reply).toEqual({ kind: 'refused', reason: 'not-ready' })
})
