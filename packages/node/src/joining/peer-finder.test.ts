import { CordilleraError, silentLogger } from '@cordillera/base'
import * as v from 'valibot'
import { expect, it } from 'vitest'
import { bootstrapDocument } from './bootstrap-document.js'
import type { MemberIdentity } from './cluster-bootstrap.js'
import { decodeJoinRequest, encodeJoinMessage, type JoinReply, membersSchema } from './join-messages.js'
import { PeerFinder } from './peer-finder.js'

const clusterId = 'c'.repeat(32)
const nodes = [1, 2, 3].map((nodeId) => ({ nodeId, peerAddress: `old-${nodeId}:1`, httpAddress: '', locality: '' }))
const document = bootstrapDocument(clusterId, nodes, 4)
const identity: MemberIdentity = { clusterId, nodeId: 1, incarnation: 5, document, replicasCreated: true }

/** The finder of node 1, started with `--join a,b`. */
function finder(): {
  readonly it: PeerFinder
  readonly answers: Map<string, JoinReply>
  readonly discoveries: (missing?: ReadonlyMap<number, string>) => Promise<number>
  /** The node id in the last probe to each address. */
  readonly sought: Map<string, number | undefined>
} {
  const answers = new Map<string, JoinReply>()
  const sought = new Map<string, number | undefined>()
  const it = new PeerFinder({
    transport: {
      sendOneShot: async (address, body) => {
        const question = decodeJoinRequest(body)
        expect(question.clusterId).toBe(clusterId)
        sought.set(address, question.seeks)
        const answer = answers.get(address)
        if (answer === undefined) throw new CordilleraError('UNAVAILABLE')
        return encodeJoinMessage(answer)
      },
    },
    logger: silentLogger,
    identity,
    addresses: ['a:1', 'b:1'],
    own: { peerAddress: 'new-1:1', httpAddress: '', locality: '' },
  })
  const discoveries = async (missing: ReadonlyMap<number, string> = new Map()): Promise<number> => {
    let count = 0
    await it.probe(missing, () => count++)
    return count
  }
  return { it, answers, discoveries, sought }
}

/** The address of a node, given its registry entry. */
function addressOf(found: PeerFinder, nodeId: number, peerAddress: string, incarnation: number): string | undefined {
  return found.memberAddresses([{ nodeId, incarnation, peerAddress }]).find((member) => member.nodeId === nodeId)
    ?.peerAddress
}

const at = (nodeId: number, incarnation: number, peerAddress: string): JoinReply => {
  return { kind: 'begin', member: { nodeId, incarnation, peerAddress } }
}

it('finds moved members at the --join addresses and reports each once', async () => {
  const { it: found, answers, discoveries } = finder()
  expect(await discoveries()).toBe(0)
  expect(addressOf(found, 2, 'old-2:1', 3)).toBe('old-2:1')
  answers.set('b:1', at(2, 4, 'new-2:1'))
  expect(await discoveries()).toBe(1)
  expect(await discoveries()).toBe(0)
  expect(addressOf(found, 2, 'old-2:1', 3)).toBe('new-2:1')
  expect(addressOf(found, 3, 'old-3:1', 0)).toBe('old-3:1')
})

it('prefers the newer incarnation, from a probe or the registry', async () => {
  const { it: found, answers, discoveries } = finder()
  answers.set('a:1', at(2, 4, 'new-2:1'))
  await discoveries()
  expect(addressOf(found, 2, 'newer-2:1', 5)).toBe('newer-2:1')
  answers.set('a:1', at(2, 3, 'stale-2:1'))
  expect(await discoveries()).toBe(0)
  answers.set('a:1', at(2, 6, 'newest-2:1'))
  expect(await discoveries()).toBe(1)
  expect(addressOf(found, 2, 'newer-2:1', 5)).toBe('newest-2:1')
})

it('probes the last address of a missing node and names that node', async () => {
  const { answers, discoveries, sought } = finder()
  answers.set('old-3:1', at(3, 2, 'old-3:1'))
  const missing = new Map([
    [2, 'a:1'],
    [3, 'old-3:1'],
  ])
  expect(await discoveries(missing)).toBe(1)
  expect([...sought]).toEqual([
    ['a:1', 2],
    ['b:1', undefined],
    ['old-3:1', 3],
  ])
})

it('ignores itself and nodes that are not members yet', async () => {
  const { answers, discoveries } = finder()
  answers.set('a:1', at(1, 5, 'new-1:1'))
  answers.set('b:1', { kind: 'wait' })
  expect(await discoveries()).toBe(0)
})

it('learns the newest incarnations from gossip and passes them on', () => {
  const { it: found } = finder()
  let discoveries = 0
  const learn = (nodeId: number, incarnation: number, peerAddress: string): void =>
    found.learn([{ nodeId, incarnation, peerAddress }], () => discoveries++)
  learn(2, 4, 'new-2:1')
  learn(2, 4, 'new-2:1')
  learn(2, 3, 'stale-2:1')
  // A restart at the same address also supersedes earlier incarnations.
  learn(2, 6, 'new-2:1')
  learn(2, 5, 'stale-2:1')
  learn(1, 9, 'somebody-else:1')
  expect(discoveries).toBe(1)
  expect(addressOf(found, 2, 'old-2:1', 3)).toBe('new-2:1')
  expect(found.memberAddresses()).toEqual([
    { nodeId: 1, incarnation: 5, peerAddress: 'new-1:1' },
    { nodeId: 2, incarnation: 6, peerAddress: 'new-2:1' },
  ])
  for (const bad of [undefined, 7, [7], [{ nodeId: 2 }], [{ nodeId: 2, incarnation: 1, peerAddress: 5 }]]) {
    expect(v.is(membersSchema, bad), JSON.stringify(bad)).toBe(false)
  }
})
