import { silentLogger } from '@cordillera/base'
import { RpcEndpoint } from '@cordillera/rpc'
import { expect, it, vi } from 'vitest'
import { SystemRowRefresher } from './system-row-refresher.js'

function watched(reload: () => Promise<void>): SystemRowRefresher {
  const rpc = new RpcEndpoint(1, { isUp: () => false, callRpc: () => expect.unreachable() })
  const rows = new SystemRowRefresher({ rpc, logger: silentLogger, nodes: () => [1, 2] })
  rows.watch('topic', reload)
  return rows
}

it('reloads again after a running reload, and names the nodes that it missed', async () => {
  const finishes: (() => void)[] = []
  const rows = watched(() => new Promise((resolve) => finishes.push(resolve)))
  rows.onSecond()
  const announced = rows.announce('topic')
  for (const count of [1, 2]) {
    await vi.waitFor(() => expect(finishes).toHaveLength(count), 30_000)
    finishes.at(-1)!()
  }
  expect(await announced).toEqual([2])
  expect(await rows.announce('from a later release')).toEqual([1, 2])
})

it('retries a failed reload in the next second', async () => {
  const reload = vi.fn(async () => {}).mockRejectedValueOnce(new Error('no quorum'))
  const rows = watched(reload)
  expect(await rows.announce('topic')).toEqual([1, 2])
  rows.onSecond()
  await vi.waitFor(() => expect(reload).toHaveBeenCalledTimes(2), 30_000)
})
