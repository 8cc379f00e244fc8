import { expect, it } from 'vitest'
import { CAMPAIGNS_MAX, Campaigns, turnToCampaign } from './campaigns.js'
import type { Replica } from './replica.js'
import type { ReplicasOptions } from './replicas-options.js'

interface Fake {
  campaign(): void
  isClosed: boolean
  isUsable: boolean
  core: { role: string; leader: number }
}

const ELECTION_TIMEOUT_TICKS = 10
const MANY = 3 * CAMPAIGNS_MAX

function start(): { readonly campaigns: Campaigns; readonly fakes: readonly Fake[]; readonly begun: Fake[] } {
  const begun: Fake[] = []
  const campaigns = new Campaigns(ELECTION_TIMEOUT_TICKS)
  function campaign(this: Fake): void {
    this.core.role = 'pre-candidate'
    begun.push(this)
  }
  const fakes = Array.from(
    { length: MANY },
    (): Fake => ({ isClosed: false, isUsable: false, core: { role: 'follower', leader: 0 }, campaign }),
  )
  for (const fake of fakes) campaigns.add(fake as unknown as Replica)
  return { campaigns, fakes, begun }
}

it('starts a queued election when an earlier one is lost or its winner can serve', () => {
  const { campaigns, fakes, begun } = start()
  expect(begun).toEqual(fakes.slice(0, CAMPAIGNS_MAX))
  Object.assign(fakes[0]!, { isUsable: true, core: { role: 'leader', leader: 1 } })
  fakes[1]!.core = { role: 'follower', leader: 2 }
  // Elected, but not yet able to serve.
  fakes[2]!.core = { role: 'leader', leader: 1 }
  campaigns.tick()
  expect(begun).toEqual(fakes.slice(0, CAMPAIGNS_MAX + 2))
  expect(campaigns.isBusy).toBe(true)
})

it('frees the slot of an undecided election after an election timeout', () => {
  const { campaigns, fakes, begun } = start()
  for (let tick = 0; tick < ELECTION_TIMEOUT_TICKS; tick++) campaigns.tick()
  expect(begun.length).toBe(CAMPAIGNS_MAX)
  campaigns.tick()
  expect(begun).toEqual(fakes.slice(0, 2 * CAMPAIGNS_MAX))
})

it('skips replicas that have found a leader or closed while queued', () => {
  const { campaigns, fakes, begun } = start()
  const [led, gone] = fakes.slice(CAMPAIGNS_MAX)
  led!.core.leader = 2
  gone!.isClosed = true
  while (campaigns.isBusy) campaigns.tick()
  expect(begun).toEqual(fakes.filter((fake) => fake !== led && fake !== gone))
})

it('voters campaign in descriptor order, skipping disconnected and unhealthy ones', () => {
  const places = [3, 5, 1, 4, 2].map((nodeId) => ({ nodeId, replicaId: 10 + nodeId, type: 'voter' as const }))
  const replicas = places.map((place) => (place.nodeId === 1 ? { ...place, type: 'learner' as const } : place))
  const descriptor = { rangeId: 2, start: '', end: null, epoch: { version: 1, confVersion: 1 }, replicas }
  const links = { isUp: (node: number) => node !== 3 } as ReplicasOptions['links']
  const turnsOf = (unhealthy: number) => {
    const stores = { isHealthy: (node: number) => node !== unhealthy }
    return [5, 4, 2].map((nodeId) => turnToCampaign(descriptor, { nodeId, links }, stores))
  }
  expect([turnsOf(0), turnsOf(4)]).toEqual([
    [0, 1, 2],
    [0, 1, 1],
  ])
})
