import type { Value } from '../protocols/replica.js'
import * as synod from '../protocols/synod.js'

/**
 * Visits every state of single-decree Paxos on three acceptors, with one value for each ballot.
 *
 * As in Lamport's TLA+ specification, a message that was sent stays available for ever. It may
 * arrive at any time, any number of times, or never. That also covers crashes: an acceptor's state
 * is durable, and a proposer that restarts is one that falls silent while another ballot begins.
 *
 * Two reductions keep the search small, and neither hides an outcome:
 * - Acceptors are interchangeable, so states that differ only in their order count as one.
 * - Nobody sees a proposer's steps within a phase, so they can all wait until the last one. One
 *   transition therefore takes a proposer through a whole phase, by any sequence of replies.
 */

export type Rules = Pick<typeof synod, 'answer' | 'advance'>

export interface Exploration {
  readonly states: number
  /** The values that are chosen in some state. A protocol that chose none would be safe too. */
  readonly choosable: ReadonlySet<Value>
  readonly violation: string | undefined
}

const QUORUM = 2

/** An acceptor and all replies that it has sent. `key` identifies both. */
interface Voter {
  readonly acceptor: synod.Acceptor
  readonly replies: readonly synod.Reply[]
  readonly key: string
}

interface State {
  readonly voters: readonly Voter[]
  /** Each is at the start of its phase, so none refers to an acceptor. */
  readonly proposers: readonly synod.Proposer[]
}

export function explore(ballots: number, rules: Rules = synod): Exploration {
  const proposed = Array.from({ length: ballots }, (_, at) => `v${at + 1}`)
  const voter: Voter = { acceptor: synod.NEW_ACCEPTOR, replies: [], key: '' }
  const stack: State[] = [
    { voters: [voter, voter, voter], proposers: proposed.map((value, at) => synod.begin(at + 1, value)) },
  ]
  const seen = new Set(stack.map(keyOf))
  const choosable = new Set<Value>()
  const result = (violation?: string) => ({ states: seen.size, choosable, violation })
  const visit = (state: State): void => {
    if (seen.size < seen.add(keyOf(state)).size) stack.push(state)
  }

  for (let state = stack.pop(); state !== undefined; state = stack.pop()) {
    const { voters, proposers } = state
    const chosen = new Set<Value>()
    for (const [at, proposer] of proposers.entries()) {
      const { phase, ballot, value } = proposer
      const requests: synod.Request[] = [{ kind: 'prepare', ballot }]
      if (phase === 'accept') requests.push({ kind: 'accept', ballot, value })
      for (const request of requests) {
        for (const [id, voter] of voters.entries()) {
          const next = tryAnswer(rules, voter, request)
          if (next !== undefined) visit({ voters: voters.with(id, next), proposers })
        }
      }

      // A value is chosen once a majority has accepted it, whether or not its proposer finds out.
      const hasAccepted = ({ replies }: Voter) =>
        replies.some((one) => one.kind === 'accepted' && one.ballot === ballot)
      const isChosen = voters.filter(hasAccepted).length >= QUORUM
      if (isChosen) chosen.add(value)
      for (const next of endsOfPhase(rules, proposer, voters)) {
        if (next.phase === 'accept') visit({ voters, proposers: proposers.with(at, next) })
        else if (!isChosen || next.value !== value) return result(`${next.value} is learned but not chosen`)
      }
    }
    if (chosen.size > 1) return result(`${[...chosen].join(' and ')} are both chosen`)
    for (const value of chosen) {
      if (!proposed.includes(value)) return result(`${value} is chosen but was not proposed`)
      choosable.add(value)
    }
  }
  return result()
}

/** Returns undefined if the request changes nothing. */
function tryAnswer(rules: Rules, voter: Voter, request: synod.Request): Voter | undefined {
  const answered = rules.answer(voter.acceptor, request)
  if (answered === undefined) return undefined
  const [acceptor, reply] = answered
  const byText = new Map([...voter.replies, reply].map((one) => [JSON.stringify(one), one]))
  const key = JSON.stringify(acceptor) + [...byText.keys()].sort().join()
  return key === voter.key ? undefined : { acceptor, replies: [...byText.values()], key }
}

/** The states in which a proposer can enter its next phase. It also gets other ballots' replies. */
function endsOfPhase(rules: Rules, start: synod.Proposer, voters: readonly Voter[]): synod.Proposer[] {
  const keyOfProposer = ({ phase, value, highest, heard }: synod.Proposer) => `${phase} ${value} ${highest} ${heard}`
  const reached = new Map([[keyOfProposer(start), start]])
  for (const proposer of reached.values()) {
    if (proposer.phase !== start.phase) continue
    for (const [from, { replies }] of voters.entries()) {
      for (const reply of replies) {
        const next = rules.advance(proposer, from, reply, QUORUM)
        if (next !== proposer) reached.set(keyOfProposer(next), next)
      }
    }
  }
  return [...reached.values()].filter(({ phase }) => phase !== start.phase)
}

function keyOf({ voters, proposers }: State): string {
  return `${voters
    .map(({ key }) => key)
    .sort()
    .join('|')} ${proposers.map(({ phase, value }) => phase + value)}`
}
