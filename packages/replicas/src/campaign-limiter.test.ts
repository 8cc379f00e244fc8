import { expect, it } from 'vitest'
import { CAMPAIGNS_MAX, CampaignLimiter, turnToCampaign } from './campaign-limiter.js'
import type { MultiRaftOptions } from './multi-raft-options.js'
import type { Replica } from './replica.js'

interface Fake {
  campaign(): void
  isClosed: boolean
  isReadyLeader: boolean
  core: { role: string; leader: number }
}

const ELECTION_TIMEOUT_TICKS = 10
const MANY = 3 * CAMPAIGNS_MAX

function start(): { readonly limiter: CampaignLimiter; readonly fakes: readonly Fake[]; readonly begun: Fake[] } {
  const begun: Fake[] = []
  const limiter = new CampaignLimiter(ELECTION_TIMEOUT_TICKS)
  function campaign(this: Fake): void {
    this.core.role = 'pre-candidate'
    begun.push(this)
  }
  const fakes = Array.from(
    { length: MANY },
    (): Fake => ({ isClosed: false, isReadyLeader: false, core: { role: 'follower', leader: 0 }, campaign }),
  )
  for (const fake of fakes) limiter.add(fake as unknown as Replica)
  return { limiter, fakes, begun }
}

it('starts a queued election when an earlier one is lost or its winner can serve', () => {
  const { limiter, fakes, begun } = start()
  expect(begun).toEqual(fakes.slice(0, CAMPAIGNS_MAX))
  Object.assign(fakes[0]!, { isReadyLeader: true, core: { role: 'leader', leader: 1 } })
  fakes[1]!.core = { role: 'follower', leader: 2 }
  // Elected, but not yet able to serve.
  fakes[2]!.core = { role: 'leader', leader: 1 }
  limiter.tick()
  expect(begun).toEqual(fakes.slice(0, CAMPAIGNS_MAX + 2))
  expect(limiter.isBusy).toBe(true)
})

it('frees the slot of an undecided election after an election timeout', () => {
  const { limiter, fakes, begun } = start()
  for (let tick = 0; tick < ELECTION_TIMEOUT_TICKS; tick++) limiter.tick()
  expect(begun.length).toBe(CAMPAIGNS_MAX)
  limiter.tick()
  expect(begun).toEqual(fakes.slice(0, 2 * CAMPAIGNS_MAX))
})

it('skips replicas that have found a leader or closed while queued', () => {
  const { limiter, fakes, begun } = start()
  const [led, gone] = fakes.slice(CAMPAIGNS_MAX)
  led!.core.leader = 2
  gone!.isClosed = true
  while (limiter.isBusy) limiter.tick()
  expect(begun).toEqual(fakes.filter((fake) => fake !== led && fake !== gone))
})

it('voters campaign in descriptor order, skipping disconnected and unhealthy ones', () => {
  const members = [3, 5, 1, 4, 2].map((nodeId) => ({ nodeId, replicaId: 10 + nodeId, type: 'voter' as const }))
  const replicas = members.map((member) => (member.nodeId === 1 ? { ...member, type: 'learner' as const } : member))
  const descriptor = { rangeId: 2, start: '', end: null, epoch: { version: 1, confVersion: 1 }, replicas }
  const links = { isUp: (node: number) => node !== 3 } as MultiRaftOptions['links']
  const turnsOf = (unhealthy: number) => {
    const stores = { isHealthy: (node: number) => node !== unhealthy }
    return [5, 4, 2].map((nodeId) => turnToCampaign(descriptor, { nodeId, links }, stores))
  }
  expect([turnsOf(0), turnsOf(4)]).toEqual([
    [0, 1, 2],
    [0, 1, 1],
  ])
})
