import { CordilleraError, SeededRandom, silentLogger, sleep } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import type { RpcEndpoint } from '@cordillera/rpc'
import { expect, it } from 'vitest'
import { encodeWelcome } from './client-messages.js'
import { NodeAddressTracker } from './node-address-tracker.js'

const members = [1, 2, 3].map((nodeId) => ({ nodeId, peerAddress: `node-${nodeId}:7100`, incarnation: 1 }))

it.each([
  ['the only seed', [1], [1], true],
  ['most nodes', [1, 2, 3], [1, 2], true],
  ['one of several seeds', [1, 2], [1], false],
  ['no node', [1], [], false],
])('a client whose cluster is down meets another cluster at %s', async (_, seeds, foreign, isGivenUp) => {
  const clock = new ManualClock()
  const addressesOf = (ids: readonly number[]) => ids.map((id) => `node-${id}:7100`)
  let isDown = false
  const sendOneShot = async (address: string): Promise<Uint8Array> => {
    if (isDown && !addressesOf(foreign).includes(address)) throw new CordilleraError('UNAVAILABLE')
    return encodeWelcome({ clusterId: (isDown ? 'b' : 'a').repeat(32), members, nodeId: 1, hears: [] })
  }
  const messages: string[] = []
  const addresses: NodeAddressTracker = new NodeAddressTracker({
    random: new SeededRandom(1),
    addresses: addressesOf(seeds),
    transport: { sendOneShot, disconnect: () => {} },
    rpc: {} as RpcEndpoint,
    links: { isUp: () => false, setPeers: () => {} },
    clock,
    logger: silentLogger,
    onReplaced: ({ message }) => {
      messages.push(message)
      addresses.close()
    },
  })
  await clock.run(addresses.find(1_000))
  isDown = true
  await clock.run(sleep(clock, 1_500))
  addresses.close()
  expect(messages).toEqual(isGivenUp ? [expect.stringMatching(/another cluster .* connect again/)] : [])
})

it.each([
  ['answers', ['node-2:7100']],
  ['stays silent', ['node-2:7100', expect.stringMatching(/^node-[13]:/)]],
])('a node that restarts just after a failed probe is probed again, and %s', async (outcome, expected) => {
  const clock = new ManualClock()
  const welcome = (nodeId: number) => ({ clusterId: 'a'.repeat(32), members, nodeId, hears: [] })
  let probes = 0
  const sendOneShot = async (address: string): Promise<Uint8Array> => {
    if (address === 'node-1:7100') return encodeWelcome(welcome(1))
    if (++probes === 1 || outcome !== 'answers') throw new CordilleraError('UNAVAILABLE')
    return encodeWelcome(welcome(2))
  }
  const dialed = new Set<string | undefined>()
  const addresses = new NodeAddressTracker({
    addresses: ['node-1:7100'],
    transport: { sendOneShot, disconnect: () => {} },
    rpc: {
      self: 0,
      call: async () => ({ ...welcome(1), hears: [{ nodeId: 2, incarnation: 2 }] }),
    } as unknown as RpcEndpoint,
    links: { isUp: (node) => node !== 2, setPeers: (peers) => dialed.add(peers.get(2)) },
    clock,
    logger: silentLogger,
    random: new SeededRandom(1),
    onReplaced: () => {},
  })
  await clock.run(addresses.find(1_000))
  addresses.onUp(2, 1)
  addresses.onDown(2)
  await clock.run(sleep(clock, 5_000))
  addresses.close()
  expect(probes).toBeGreaterThan(1)
  expect([...dialed]).toEqual(expected)
})
