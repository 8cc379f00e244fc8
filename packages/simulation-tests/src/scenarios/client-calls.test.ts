import { CLIENT_IDS_FROM, hasCode } from '@cordillera/base'
import { RpcEndpoint } from '@cordillera/rpc'
import { expect, onTestFinished, test, vi } from 'vitest'
import { SimulatedCluster } from '../simulated-cluster.js'
import { eventLoopTurns } from '../testing/event-loop-turns.js'

test('a client can make only a few of the calls that a node handles', async () => {
  const handle = vi.spyOn(RpcEndpoint.prototype, 'handle')
  onTestFinished(() => handle.mockRestore())
  const cluster = new SimulatedCluster({ seed: 7, runTurns: eventLoopTurns, nodes: 1, ranges: 1 })
  cluster.startAll()
  expect(await cluster.clock.runUntil(() => cluster.isReady(), 30_000)).toBe(true)

  const rpc = handle.mock.contexts[0] as RpcEndpoint
  const allowed: string[] = []
  for (const [{ name }] of handle.mock.calls) {
    // No call accepts `true`, so a permitted caller gets BAD_REQUEST and no handler runs.
    await expect(rpc.onRpc(2, name, true), name).rejects.toMatchObject({ code: 'BAD_REQUEST' })
    const error = await rpc.onRpc(CLIENT_IDS_FROM, name, true).catch((error) => error)
    if (!hasCode(error, 'NOT_FOUND')) allowed.push(name)
  }
  expect(allowed.sort()).toEqual([
    'bytes',
    'check-writable',
    'compact',
    'log-in',
    'need-protocol',
    'payload-chunk',
    'presplit',
    'ranges',
    'read-config',
    'readable-spans',
    'record-backup',
    'record-follow',
    'report-contention',
    'reset-history',
    'timestamp',
    'watch',
    'welcome',
    'write-config',
  ])
})
