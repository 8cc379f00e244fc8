import { CordilleraError, silentLogger } from '@cordillera/base'
import * as v from 'valibot'
import { expect, it } from 'vitest'
import type { FoundedIdentity } from './founding.js'
import { foundingDocument } from './founding-document.js'
import { decodeQuestion, encodeJoinMessage, type JoinAnswer, membersSchema } from './join-messages.js'
import { PeerFinder } from './peer-finder.js'

const clusterId = 'c'.repeat(32)
const nodes = [1, 2, 3].map((nodeId) => ({ nodeId, peerAddress: `old-${nodeId}:1`, httpAddress: '', locality: '' }))
const document = foundingDocument(clusterId, nodes, 4)
const identity: FoundedIdentity = { clusterId, nodeId: 1, incarnation: 5, document, replicasCreated: true }

/** The finder of node 1, told `--join a,b`, and what is answered at each of the two. */
function finder(): {
  readonly it: PeerFinder
  readonly answers: Map<string, JoinAnswer>
  readonly news: (missing?: ReadonlyMap<number, string>) => Promise<number>
  /** Whom it has looked for, by address. */
  readonly sought: Map<string, number | undefined>
} {
  const answers = new Map<string, JoinAnswer>()
  const sought = new Map<string, number | undefined>()
  const it = new PeerFinder({
    transport: {
      ask: async (address, body) => {
        const question = decodeQuestion(body)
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
  const news = async (missing: ReadonlyMap<number, string> = new Map()): Promise<number> => {
    let count = 0
    await it.ask(missing, () => count++)
    return count
  }
  return { it, answers, news, sought }
}

const at = (nodeId: number, incarnation: number, peerAddress: string): JoinAnswer => {
  return { kind: 'begin', member: { nodeId, incarnation, peerAddress } }
}

it('finds members that moved at the addresses that were named, once each', async () => {
  const { it: found, answers, news } = finder()
  expect(await news()).toBe(0)
  expect(found.addressOf(2, 'old-2:1', 3)).toBe('old-2:1')
  answers.set('b:1', at(2, 4, 'new-2:1'))
  expect(await news()).toBe(1)
  expect(await news()).toBe(0)
  expect(found.addressOf(2, 'old-2:1', 3)).toBe('new-2:1')
  expect(found.addressOf(3, 'old-3:1', 0)).toBe('old-3:1')
})

it('believes the newer start, whether it answered or was registered', async () => {
  const { it: found, answers, news } = finder()
  answers.set('a:1', at(2, 4, 'new-2:1'))
  await news()
  expect(found.addressOf(2, 'newer-2:1', 5)).toBe('newer-2:1')
  answers.set('a:1', at(2, 3, 'stale-2:1'))
  expect(await news()).toBe(0)
  answers.set('a:1', at(2, 6, 'newest-2:1'))
  expect(await news()).toBe(1)
  expect(found.addressOf(2, 'newer-2:1', 5)).toBe('newest-2:1')
})

it('looks for who is missing where it was last, and says whom it looks for', async () => {
  const { answers, news, sought } = finder()
  answers.set('old-3:1', at(3, 2, 'old-3:1'))
  const missing = new Map([
    [2, 'a:1'],
    [3, 'old-3:1'],
  ])
  expect(await news(missing)).toBe(1)
  expect([...sought]).toEqual([
    ['a:1', 2],
    ['b:1', undefined],
    ['old-3:1', 3],
  ])
})

it('does not count itself, nor nodes that are no members yet', async () => {
  const { answers, news } = finder()
  answers.set('a:1', at(1, 5, 'new-1:1'))
  answers.set('b:1', { kind: 'wait' })
  expect(await news()).toBe(0)
})

it('believes what members say of members, the newest start first, and passes it on', () => {
  const { it: found } = finder()
  let news = 0
  const learn = (nodeId: number, incarnation: number, peerAddress: string): void =>
    found.learn([{ nodeId, incarnation, peerAddress }], () => news++)
  learn(2, 4, 'new-2:1')
  learn(2, 4, 'new-2:1')
  learn(2, 3, 'stale-2:1')
  // Started again where it was: what is said of the start in between is old.
  learn(2, 6, 'new-2:1')
  learn(2, 5, 'stale-2:1')
  learn(1, 9, 'somebody-else:1')
  expect(news).toBe(1)
  expect(found.addressOf(2, 'old-2:1', 3)).toBe('new-2:1')
  expect(found.places()).toEqual([
    { nodeId: 1, incarnation: 5, peerAddress: 'new-1:1' },
    { nodeId: 2, incarnation: 6, peerAddress: 'new-2:1' },
  ])
  for (const bad of [undefined, 7, [7], [{ nodeId: 2 }], [{ nodeId: 2, incarnation: 1, peerAddress: 5 }]]) {
    expect(v.is(membersSchema, bad), JSON.stringify(bad)).toBe(false)
  }
})
