import type { LogIndex, ReplicaId } from '@cordillera/base'
import type { Configuration } from './configuration.js'

/**
 * Quorum arithmetic. A joint configuration needs a majority of both halves (thesis 4.3). An empty
 * half is ignored, but a configuration with no voters at all has no quorum.
 */

type Voters = Pick<Configuration, 'voters' | 'outgoing'>

/**
 * The highest index that a quorum has reached. This runs on every append reply, so it counts the
 * few voters in quadratic time rather than allocate and sort.
 */
export function committedIndex(configuration: Voters, matchOf: (voter: ReplicaId) => LogIndex): LogIndex {
  const { voters, outgoing } = configuration
  if (voters.length === 0) return outgoing.length === 0 ? 0 : majorityIndex(outgoing, matchOf)
  const incoming = majorityIndex(voters, matchOf)
  return outgoing.length === 0 ? incoming : Math.min(incoming, majorityIndex(outgoing, matchOf))
}

export type VoteResult = 'won' | 'lost' | 'pending'

/** An election is `lost` as soon as the outstanding votes cannot win it. */
export function voteResult(configuration: Voters, votes: ReadonlyMap<ReplicaId, boolean>): VoteResult {
  const { voters, outgoing } = configuration
  if (voters.length === 0 && outgoing.length === 0) return 'lost'
  const incoming = majorityVote(voters, votes)
  const leaving = majorityVote(outgoing, votes)
  if (incoming === 'lost' || leaving === 'lost') return 'lost'
  return incoming === 'won' && leaving === 'won' ? 'won' : 'pending'
}

/** Whether the voters that satisfy `holds` form a quorum. */
export function isQuorum(configuration: Voters, holds: (voter: ReplicaId) => boolean): boolean {
  const { voters, outgoing } = configuration
  if (voters.length === 0 && outgoing.length === 0) return false
  return isMajority(voters, holds) && isMajority(outgoing, holds)
}

function majorityIndex(voters: readonly ReplicaId[], matchOf: (voter: ReplicaId) => LogIndex): LogIndex {
  const needed = (voters.length >>> 1) + 1
  let best = 0
  for (let i = 0; i < voters.length; i++) {
    const candidate = matchOf(voters[i]!)
    if (candidate <= best) continue
    let reached = 0
    for (let j = 0; j < voters.length; j++) if (matchOf(voters[j]!) >= candidate) reached++
    if (reached >= needed) best = candidate
  }
  return best
}

function majorityVote(voters: readonly ReplicaId[], votes: ReadonlyMap<ReplicaId, boolean>): VoteResult {
  if (voters.length === 0) return 'won'
  const needed = (voters.length >>> 1) + 1
  let granted = 0
  let missing = 0
  for (const voter of voters) {
    const vote = votes.get(voter)
    if (vote === undefined) missing++
    else if (vote) granted++
  }
  if (granted >= needed) return 'won'
  return granted + missing >= needed ? 'pending' : 'lost'
}

function isMajority(voters: readonly ReplicaId[], holds: (voter: ReplicaId) => boolean): boolean {
  let count = 0
  for (const voter of voters) if (holds(voter)) count++
  return count * 2 > voters.length || voters.length === 0
}
