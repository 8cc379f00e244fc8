import { InvariantViolation, SeededRandom } from '@cordillera/base'
import { describe, expect, it } from 'vitest'
import { ENTRY_HEADER_BYTES, type Entry, EntryType, entryPayload, sealEntry } from './entry.js'
import { MemoryLog } from './memory-log.js'
import { defaultRaftLimits, type RaftOptions } from './options.js'
import { PeerProgress } from './progress.js'
import { RaftGroup } from './raft-group.js'
import { CrashableLog } from './testing/crashable-log.js'
import { VirtualCluster } from './testing/virtual-cluster.js'

function leaderOf(voters: readonly number[], limits = {}): VirtualCluster {
  const cluster = new VirtualCluster({ configuration: { voters, outgoing: [], learners: [] }, limits })
  cluster.step(cluster.replica(1), ({ group }) => group.campaign())
  cluster.settle()
  return cluster
}

function entryOf(index: number, term: number): Entry {
  return sealEntry(term, index, EntryType.command, new Uint8Array(ENTRY_HEADER_BYTES))
}

/** Replica 1, following replica 2 in term 1. */
function follower(seed = 1, voters = [1, 2, 3], log = new CrashableLog()): RaftGroup {
  const group = new RaftGroup({
    ...defaultRaftLimits,
    replicaId: 1,
    configuration: { voters, outgoing: [], learners: [] },
    log,
    hardState: log.hardState,
    appliedIndex: 0,
    random: new SeededRandom(seed),
  })
  group.step({ kind: 'heartbeat', from: 2, to: 1, term: 1, commitIndex: 0, quiesce: false })
  return group
}

/** Ticks until the group requests votes, and returns the number of ticks. */
function ticksToCampaign(group: RaftGroup): number {
  for (let ticks = 0; ; ticks++) {
    if (group.takeReady().messages.some(({ kind }) => kind === 'vote-request')) return ticks
    group.tick()
  }
}

describe('RaftGroup', () => {
  it('is confirmed as leader only by a peer in the same term that completes a quorum', () => {
    const { group } = leaderOf([1, 2, 3]).replica(1)
    expect(group.isConfirmedBy(2, group.term)).toBe(true)
    expect(group.isConfirmedBy(2, group.term + 1)).toBe(false)
    expect(group.isConfirmedBy(2, group.term - 1)).toBe(false)
    expect(group.isConfirmedBy(9, group.term)).toBe(false)
    expect(leaderOf([1, 2, 3, 4, 5]).replica(1).group.isConfirmedBy(2, group.term)).toBe(false)
    expect(leaderOf([1]).replica(1).group.isConfirmedBy(0, 0)).toBe(true)
    expect(follower().isConfirmedBy(2, 1)).toBe(false)
  })

  it('steps down when a peer acknowledges an index beyond its log', () => {
    // This is legal: the peer may have learned of a later leader's commit from a snapshot or vote.
    const { group } = leaderOf([1, 2, 3]).replica(1)
    const { lastIndex, commitIndex, term } = group
    const reply = { kind: 'append-reply', from: 2, to: 1, term, accepted: true, hintIndex: 0, hintTerm: 0 } as const
    group.step({ ...reply, index: lastIndex + 1 })
    expect([group.role, group.term, group.commitIndex]).toEqual(['follower', term, commitIndex])
  })

  it('draws election timeouts uniformly from n to 2n - 1 ticks', () => {
    const timeouts = new Map<number, number>()
    const cluster = new VirtualCluster({
      configuration: { voters: [1, 2], outgoing: [], learners: [] },
      random: new SeededRandom(5),
      limits: { electionTimeoutTicks: 5, heartbeatIntervalTicks: 1 },
    })
    const { group } = cluster.replica(1)
    let ticks = 0
    group.takeReady()
    for (let i = 0; i < 20_000; i++) {
      group.tick()
      ticks++
      if (!group.takeReady().messages.some(({ kind }) => kind === 'vote-request')) continue
      timeouts.set(ticks, (timeouts.get(ticks) ?? 0) + 1)
      ticks = 0
    }
    expect([...timeouts.keys()].sort()).toEqual([5, 6, 7, 8, 9])
    for (const count of timeouts.values()) expect(count).toBeGreaterThan(400)
  })

  it('applies a change of the campaign delay on the next tick', () => {
    const group = follower()
    group.takeReady()
    const campaigns = (): boolean => {
      group.tick()
      return group.takeReady().messages.some(({ kind }) => kind === 'vote-request')
    }
    const { electionTimeoutTicks } = defaultRaftLimits
    group.campaignDelayTicks = 2 * electionTimeoutTicks
    for (let i = 0; i < 3 * electionTimeoutTicks - 1; i++) expect(campaigns()).toBe(false)
    group.campaignDelayTicks = 0
    expect(campaigns()).toBe(true)
  })

  it('does not quiesce while it probes a peer', () => {
    const cluster = leaderOf([1, 2, 3])
    const { group } = cluster.replica(1)
    expect(group.canQuiesce(() => true)).toBe(true)
    cluster.step(cluster.replica(1), () => group.onPeerUnreachable(2))
    expect(group.canQuiesce(() => true)).toBe(false)
    cluster.settle()
    expect(group.canQuiesce(() => true)).toBe(true)
  })

  it('owes a peer no empty append once that peer has caught up by snapshot', () => {
    const peer = new PeerProgress(2, 1)
    peer.become('snapshot')
    peer.forceAppend = true
    peer.onAccepted(7)
    expect([peer.isCaughtUp(7), peer.isCaughtUp(8)]).toEqual([true, false])
  })

  it('refuses a rival pre-vote only in the same term, and only once', () => {
    const answers = (...terms: readonly number[]): boolean[] => {
      const group = follower()
      group.campaign()
      return terms.map((term) => {
        const log = { lastIndex: 0, lastTerm: 0, commitIndex: 0, commitTerm: 0 }
        group.step({ kind: 'vote-request', from: 3, to: 1, term, pre: true, transfer: false, ...log })
        return group.takeReady().messages.some((message) => message.kind === 'vote-reply' && message.granted)
      })
    }
    expect([answers(2, 2), answers(3)]).toEqual([[false, true], [true]])
  })

  it('postpones only the next election', () => {
    const ticks = Array.from({ length: 50 }, (_, seed) => {
      const group = follower(seed)
      group.postponeElection(20)
      return [ticksToCampaign(group), ticksToCampaign(group)] as const
    })
    const { electionTimeoutTicks: timeout } = defaultRaftLimits
    expect(ticks.every(([first]) => first >= 20 + timeout && first < 20 + 2 * timeout)).toBe(true)
    expect(ticks.every(([, second]) => second >= timeout && second < 2 * timeout)).toBe(true)
  })

  it('returns to the normal election timeout once it hears a leader', () => {
    const heartbeat = {
      kind: 'heartbeat',
      from: 2,
      to: 1,
      term: 1,
      commitIndex: 0,
      quiesce: false,
    } as const
    const ticks = Array.from({ length: 50 }, (_, seed) => {
      const group = follower(seed)
      group.onLeaderUnreachable(seed % 10)
      group.step(heartbeat)
      return ticksToCampaign(group)
    })
    expect(new Set(ticks)).toEqual(new Set(Array.from({ length: 10 }, (_, i) => 10 + i)))
  })

  it('waits for its turn to campaign when the leader is unreachable', () => {
    const ticksOf = (turn: number, seed: number): number => {
      const group = follower(seed)
      group.onLeaderUnreachable(turn)
      return ticksToCampaign(group)
    }
    for (const [turn, due] of [
      [0, [1, 2, 3]],
      [1, [5, 6, 7]],
      [2, [9, 10, 11]],
    ] as const) {
      const ticks = new Set(Array.from({ length: 50 }, (_, seed) => ticksOf(turn, seed)))
      expect([...ticks].sort((a, b) => a - b)).toEqual(due)
    }
  })

  it('campaigns on the next tick after refusing an outdated candidate, if it has no leader', () => {
    const request = { kind: 'vote-request', from: 3, to: 2, pre: true, transfer: false } as const
    const lacking = { lastIndex: 0, lastTerm: 0, commitIndex: 0, commitTerm: 0 }
    const campaigns = (isLeaderGone: boolean, term = 9): boolean => {
      const { group } = leaderOf([1, 2, 3]).replica(2)
      if (isLeaderGone) group.onLeaderUnreachable(2)
      group.step({ ...request, ...lacking, term })
      group.takeReady()
      group.tick()
      return group.takeReady().messages.some(({ kind }) => kind === 'vote-request')
    }
    // The third request is stale: the election for term 1 is over.
    expect([campaigns(true), campaigns(false), campaigns(true, 1)]).toEqual([true, false, false])
  })

  it('adds jitter after refusing an outdated candidate among more than three voters', () => {
    const request = { kind: 'vote-request', from: 3, to: 1, pre: true, transfer: false, term: 9 } as const
    const ticksOf = (seed: number): number => {
      const group = follower(
        seed,
        [1, 2, 3, 4, 5],
        CrashableLog.of([entryOf(1, 1)], { term: 1, vote: 0, commitIndex: 0 }),
      )
      group.onLeaderUnreachable(9)
      group.step({ ...request, lastIndex: 0, lastTerm: 0, commitIndex: 0, commitTerm: 0 })
      return ticksToCampaign(group)
    }
    expect(new Set(Array.from({ length: 50 }, (_, seed) => ticksOf(seed)))).toEqual(new Set([1, 2, 3, 4, 5]))
  })

  it('refuses proposals after the transfer target replies, until the target is unreachable', () => {
    const cluster = leaderOf([1, 2, 3])
    const { group } = cluster.replica(1)
    const propose = (): string => group.propose(Buffer.from('x')).kind
    expect(group.transferLeadership(2)).toBe('started')
    expect(propose()).toBe('proposed')
    const { term, lastIndex: index } = group
    group.step({ kind: 'append-reply', from: 2, to: 1, term, accepted: true, index, hintIndex: 0, hintTerm: 0 })
    group.onPeerUnreachable(3)
    expect(propose()).toBe('refused')
    group.onPeerUnreachable(2)
    expect(propose()).toBe('proposed')
  })

  it.each(['', 'short', 'a payload that is longer than a header'])('commits a copy of the payload "%s"', (text) => {
    const cluster = leaderOf([1, 2, 3])
    const payload = new TextEncoder().encode(`..${text}`).subarray(2)
    cluster.replica(1).group.propose(payload)
    payload.fill(0)
    cluster.settle()
    expect(cluster.replica(1).applied.map((entry) => entryPayload(entry).toString())).toEqual(['', text])
  })

  it('proposes in place without a copy', () => {
    const { group } = leaderOf([1]).replica(1)
    const bytes = new Uint8Array(ENTRY_HEADER_BYTES + 2).fill(0x78)
    group.proposeInPlace(bytes)
    const entry = group.takeReady().entries[0]!
    expect(entry.bytes).toBe(bytes)
    expect(entryPayload(entry).toString()).toBe('xx')
  })

  it('throws on a malformed proposal', () => {
    const leader = (): RaftGroup => leaderOf([1]).replica(1).group
    for (const payload of ['text', undefined, new ArrayBuffer(4), new Uint16Array(4)])
      expect(() => leader().propose(payload as never)).toThrow('must be a Uint8Array')
    expect(() => leader().propose(Buffer.from('x'), EntryType.admin as never)).toThrow('the type of a proposal')
    expect(() => leader().proposeInPlace(Buffer.from('x'))).toThrow('room for its header')
  })

  it.each<[string, unknown]>([
    ['random', () => 0.5],
    ...[...Object.keys(defaultRaftLimits), 'replicaId', 'random', 'log'].map((name): [string, unknown] => [
      name,
      undefined,
    ]),
    ['replicaId', '1'],
    ['configuration', { voters: [1, 2, 3] }],
    ['configuration', { voters: [0, 1, 2], outgoing: [], learners: [] }],
    ['configuration', { voters: [1, 1, 2], outgoing: [], learners: [] }],
    ['configuration', { voters: [1], outgoing: [2], learners: [2] }],
  ])('names the option %s if it is %j', (name, value) => {
    const log = new MemoryLog()
    const options: RaftOptions = {
      ...defaultRaftLimits,
      replicaId: 1,
      configuration: { voters: [1], outgoing: [], learners: [] },
      log,
      hardState: log.hardState,
      appliedIndex: 0,
      random: new SeededRandom(1),
    }
    const create = () => new RaftGroup({ ...options, [name]: value })
    expect(create).toThrow(InvariantViolation)
    expect(create).toThrow(name)
  })

  it('hands the same bytes to the log and to every peer', () => {
    const cluster = leaderOf([1, 2, 3])
    const leader = cluster.replica(1)
    cluster.propose(leader, 'x')
    const { entries, messages } = leader.group.takeReady()
    const sent = messages.flatMap((message) => (message.kind === 'append-request' ? message.entries : []))
    expect(sent.map(({ bytes }) => bytes === entries[0]!.bytes)).toEqual([true, true])
  })

  it('counts the window in bytes as well as in messages', () => {
    const cluster = leaderOf([1, 2], { inflightBytesMax: 50, appendBytesMax: 30 })
    const leader = cluster.replica(1)
    for (const payload of ['aaaaaaaaaa', 'bbbbbbbbbb', 'cccccccccc']) cluster.propose(leader, payload)
    expect(cluster.take(leader).messages.length).toBe(2)
  })

  it('stops delivering entries at the limit until they are applied', () => {
    const cluster = leaderOf([1], { committedBytesMax: 40 })
    const { group } = cluster.replica(1)
    const { log } = cluster.replica(1)
    for (let i = 0; i < 5; i++) cluster.propose(cluster.replica(1), 'x')
    const ready = group.takeReady()
    log.write(ready.entries, ready.hardState)
    group.onSynced(ready.syncToken)
    expect(group.takeReady().committed.map(({ index }) => index)).toEqual([2, 3])
    expect(group.takeReady().committed.map(({ index }) => index)).toEqual([4, 5])
    expect(group.hasReady()).toBe(false)
    group.onApplied(3)
    expect(group.hasReady()).toBe(false)
    group.onApplied(5)
    expect(group.takeReady().committed.map(({ index }) => index)).toEqual([6])
  })

  it('returns an empty Ready when nothing has happened', () => {
    const cluster = leaderOf([1, 2, 3])
    for (const { group } of cluster.replicas) {
      expect(group.hasReady()).toBe(false)
      const ready = group.takeReady()
      expect(ready.syncToken).toBe(0)
      expect(ready.hardState ?? ready.load ?? ready.roleChange).toBeUndefined()
      const lists = [ready.entries, ready.messages, ready.messagesAfterSync, ready.committed]
      expect(lists.flat()).toEqual([])
    }
  })

  it('holds an acknowledgement until the writes of an earlier Ready are synced', () => {
    const cluster = leaderOf([1, 2])
    const [leader, receiver] = [cluster.replica(1), cluster.replica(2)]
    cluster.propose(leader, 'x')
    const append = cluster.take(leader).messages[0]!
    receiver.group.step(append)
    const first = receiver.take()
    receiver.group.step(append)
    const second = receiver.take()
    expect([first.entries.length, second.entries.length]).toEqual([1, 0])
    expect([second.mustSync, second.messages.length, second.messagesAfterSync.length]).toEqual([true, 0, 1])
    receiver.syncNext()
    receiver.syncNext()
    // Everything is durable now, so the reply is sent at once.
    receiver.group.step(append)
    const third = receiver.take()
    expect([third.mustSync, third.messages.length, third.messagesAfterSync.length]).toEqual([false, 1, 0])
  })

  it('commits no further than the last entry of an append (figure 2, receiver rule 5)', () => {
    const log = CrashableLog.of([entryOf(1, 1), entryOf(2, 1), entryOf(3, 2)], { term: 2, vote: 0, commitIndex: 0 })
    const group = new RaftGroup({
      ...defaultRaftLimits,
      replicaId: 1,
      configuration: { voters: [1, 2, 3], outgoing: [], learners: [] },
      log,
      hardState: log.hardState,
      appliedIndex: 0,
      random: new SeededRandom(1),
    })
    const entries = [entryOf(2, 1)]
    const append = { kind: 'append-request', from: 2, to: 1, term: 3, prevIndex: 1, prevTerm: 1, entries } as const
    group.step({ ...append, commitIndex: 3 })
    expect([group.commitIndex, group.lastIndex]).toEqual([2, 3])
  })

  it('ignores messages addressed to another replica', () => {
    const group = follower()
    group.step({ kind: 'heartbeat', from: 2, to: 3, term: 9, commitIndex: 0, quiesce: false })
    expect(group.term).toBe(1)
  })

  it('throws on input that violates an invariant', () => {
    const beyond = { kind: 'heartbeat', from: 2, to: 1, term: 1, commitIndex: 7, quiesce: false } as const
    expect(() => follower().step(beyond)).toThrow(InvariantViolation)
    const { group } = leaderOf([1, 2, 3]).replica(1)
    expect(() => group.step({ ...beyond, commitIndex: 0 })).toThrow(InvariantViolation)
    expect(() => group.onApplied(5)).toThrow(InvariantViolation)
    expect(() => group.onSynced(99)).toThrow(InvariantViolation)
  })
})
