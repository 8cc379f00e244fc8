import { describe, expect, it } from 'vitest'
import { type ReadinessState, whyUnready } from './readiness.js'

const ready: ReadinessState = {
  phase: 'running',
  membership: 'member',
  members: { isRegistered: true },
  reachability: { isServing: () => true, isServingSome: () => true },
}
const unserved = { reachability: { isServing: () => false, isServingSome: () => false } }
const unregistered = { members: { isRegistered: false } }
const why = (facts: Partial<ReadinessState> = {}) => whyUnready({ ...ready, ...facts })

describe('a node that is not ready', () => {
  it('reports an unreachable leader or a pending registration', () => {
    expect(why()).toBeUndefined()
    expect(why(unserved)).toContain('no leader that this node can reach')
    expect(why(unregistered)).toContain('not been registered')
  })

  it('names the addresses at which it found no peer', () => {
    expect(why({ members: { isRegistered: false, failedSearch: 'it found no peer at a:1' } })).toContain('a:1')
  })

  it.each([
    ['draining', 'undrained'],
    ['decommissioning', 'is being decommissioned'],
    ['decommissioned', 'was decommissioned'],
    ['in an unknown state', 'the node is in an unknown state'],
  ])('reports that it is %s before any other reason', (membership, reason) => {
    expect(why({ membership })).toContain(reason)
    expect(why({ membership, ...unregistered, ...unserved })).toBe(why({ membership }))
  })

  it('reports that it is stopping or has stopped', () => {
    expect(why({ phase: 'draining', membership: 'draining' })).toBe('the node is about to stop')
    expect(why({ phase: 'closed' })).toBe('the node has stopped')
  })
})
