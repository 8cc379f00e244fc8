import { CordilleraError, type NodeId } from '@cordillera/base'
import type { RangeRequest, RefusedReply } from '@cordillera/rpc'
import { expect, it } from 'vitest'
import { renewingLinks } from './renewing-links.js'

const [CLIENT, NODE] = [2, 1] as [NodeId, NodeId]
const REFUSAL: RefusedReply = { kind: 'refused', reason: 'unauthenticated', leader: 0, descriptors: [] }

it.each([
  { replacement: 'valid', shown: ['revoked', 'valid'], reason: 'not-ready' },
  { replacement: 'expired', shown: ['revoked', 'expired'], reason: 'unauthenticated' },
  { replacement: 'revoked', shown: ['revoked'], reason: 'unauthenticated' },
])('reports $reason if the token becomes $replacement during a login', async ({ replacement, shown, reason }) => {
  let token = 'revoked'
  const logins: unknown[] = []
  const node: Parameters<typeof renewingLinks>[1] = {
    isUp: () => true,
    sendRequest(_node, _request, onReply) {
      onReply(REFUSAL)
      return true
    },
    async callRpc(_node, _name, body) {
      logins.push(body)
      token = replacement
      if (body !== 'valid') throw new CordilleraError('UNAUTHENTICATED')
    },
  }
  const links = renewingLinks(CLIENT, node, { sessionSecret: '', read: () => token })
  const reply = await new Promise((resolve) => links.sendRequest(NODE, {} as RangeRequest, resolve))
  expect(reply).toMatchObject({ reason })
  expect(logins).toEqual(shown)
})
