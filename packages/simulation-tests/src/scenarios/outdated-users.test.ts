import { silentLogger } from '@cordillera/base'
import { CordilleraNode } from '@cordillera/node'
import { Authenticator, Login } from '@cordillera/ranges'
import { afterEach, expect, it, vi } from 'vitest'
import { WatchFixture } from '../testing/watch-fixture.js'

afterEach(() => vi.restoreAllMocks())

it('a cut-off node trusts its users for 30 s, and again once it has read them', async () => {
  const authenticators = new Map<CordilleraNode, Authenticator>()
  const startNode = CordilleraNode.start.bind(CordilleraNode)
  vi.spyOn(CordilleraNode, 'start').mockImplementation(async (config, platform, Health) => {
    const authenticator = new Authenticator({ clock: platform.clock, logger: silentLogger, hashToken: String })
    const node = await startNode(config, { ...platform, authenticator }, Health)
    authenticators.set(node, authenticator)
    return node
  })
  const world = await WatchFixture.start()
  const { machines, network } = world.cluster
  const [cutOff, others] = [machines[2]!, machines.slice(0, 2)]
  /** The outcomes for two tokens and for the admin certificate. */
  const logins = ({ node } = cutOff): unknown[] =>
    ['Bearer former', 'Bearer present', undefined].map((authorization) => {
      try {
        return new Login(authenticators.get(node!)!, { address: '', authorization, certificate: 'admin' }).requireUser()
      } catch (error) {
        return (error as { code: string }).code
      }
    })
  for (const user of ['former', 'present']) {
    const token = { hash: user, createdMs: 0, expiresMs: null }
    await world.settle(world.node.access.change({ action: 'set-user', user, roles: ['admin'] }))
    await world.settle(world.node.access.change({ action: 'create-token', user, token }))
  }
  const trusting = ['former', 'present', 'certificate:admin']
  const isDoubted = (): boolean => authenticators.values().some(({ isOutdated }) => isOutdated)
  expect(await world.cluster.clock.runUntil(isDoubted, 70_000)).toBe(false)

  const links = others.flatMap(({ address }) => [
    [address, cutOff.address] as const,
    [cutOff.address, address] as const,
  ])
  for (const link of links) network.block(...link)
  await world.pass(15_000)
  expect(logins()).toEqual(trusting)
  await world.settle(world.node.access.change({ action: 'remove-user', user: 'former' }))
  await world.pass(16_000)
  expect(logins()).toEqual(['UNAVAILABLE', 'UNAVAILABLE', 'certificate:admin'])
  expect(logins(others[0])).toEqual(trusting.with(0, 'UNAUTHENTICATED'))

  for (const link of links) network.unblock(...link)
  await world.until(() => !isDoubted())
  expect(logins()).toEqual(trusting.with(0, 'UNAUTHENTICATED'))
})
