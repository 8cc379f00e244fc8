import { CordilleraError, SeededRandom, sleep } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { RpcEndpoint } from '@cordillera/rpc'
import { expect, test, vi } from 'vitest'
import type { Diagnostics } from '../config.js'
import { ClusterDiagnostics } from './cluster-diagnostics.js'

/** Node 1 asks node 2. Their link is down from `downAtMs` until `upAtMs`. */
function twoNodes({ downAtMs, upAtMs }: { downAtMs: number; upAtMs: number }) {
  const clock = new ManualClock()
  const random = new SeededRandom(1)
  const isUp = () => clock.now() < downAtMs || clock.now() >= upAtMs
  const profile = vi.fn((durationMs: number) => sleep(clock, durationMs).then(() => 'the profile'))
  const target = new RpcEndpoint(2, { isUp, callRpc: () => expect.unreachable() })
  new ClusterDiagnostics({ rpc: target, clock, random }, { profile } as unknown as Diagnostics)
  const callRpc = async (_to: number, name: string, body: unknown) => {
    if (!isUp()) throw new CordilleraError('UNAVAILABLE')
    const answer = target.onRpc(1, name, body)
    if (clock.now() >= upAtMs) return answer
    await sleep(clock, downAtMs - clock.now())
    throw new CordilleraError('OUTCOME_UNKNOWN')
  }
  const gateway = new ClusterDiagnostics({ rpc: new RpcEndpoint(1, { isUp, callRpc }), clock, random }, undefined)
  return { clock, gateway, profile }
}

test.each([
  { when: 'before it starts', downAtMs: 0, upAtMs: 2_000 },
  { when: 'while it runs', downAtMs: 100, upAtMs: 500 },
  { when: 'until after it ends', downAtMs: 900, upAtMs: 4_000 },
])('a profile is taken once, and arrives although the link is down $when', async (outage) => {
  const { clock, gateway, profile } = twoNodes(outage)
  expect(await clock.run(gateway.profile(2, 1_000))).toBe('the profile')
  expect(profile).toHaveBeenCalledOnce()
})

test('the profile of a node that stays away fails', async () => {
  const { clock, gateway } = twoNodes({ downAtMs: 0, upAtMs: Number.POSITIVE_INFINITY })
  await expect(clock.run(gateway.profile(2, 1_000))).rejects.toMatchObject({ code: 'UNAVAILABLE' })
})
