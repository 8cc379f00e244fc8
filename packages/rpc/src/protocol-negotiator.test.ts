import { CLIENT_IDS_FROM, LocalProtocolVersion, PROTOCOL_REHEARSAL, Protocol } from '@cordillera/base'
import { expect, it } from 'vitest'
import { ProtocolNegotiator } from './protocol-negotiator.js'

const [OLD, NEW, CLIENT] = [Protocol.first, PROTOCOL_REHEARSAL, CLIENT_IDS_FROM + 1]
const corrupt = expect.objectContaining({ code: 'CORRUPT' })

function link({ self = 1, peer = 2, current = OLD as number, newest = NEW, peerNewest = NEW }): ProtocolNegotiator {
  const protocol = new ProtocolNegotiator(new LocalProtocolVersion({ name: 'own', newest }, current), self, peer)
  expect(protocol.written).toBe(OLD)
  protocol.peerRelease = { name: 'peer', newest: peerNewest }
  return protocol
}

it('reads no frame above its own protocol', () => {
  expect(link({ current: NEW }).onFrame(OLD)).toBe('read')
  expect(link({}).onFrame(NEW)).toBe('raise-first')
  expect(link({ newest: OLD }).onFrame(NEW)).toBe('too-old')
})

it('lets neither a client nor a garbled number raise or stop a node', () => {
  expect(() => link({ peer: CLIENT }).onFrame(NEW)).toThrow(corrupt)
  expect(() => link({ peer: CLIENT, newest: OLD }).onFrame(NEW)).toThrow(corrupt)
  expect(() => link({ newest: OLD, peerNewest: OLD }).onFrame(77)).toThrow(corrupt)
})

it('writes an older protocol to clients, but never to nodes', () => {
  expect(link({ current: NEW, peerNewest: OLD, peer: CLIENT }).written).toBe(OLD)
  expect(link({ current: NEW, peerNewest: OLD }).written).toBe(NEW)
})

it('makes a client follow each node on its own', () => {
  const client = link({ self: CLIENT, current: NEW })
  expect(client.written).toBe(OLD)
  client.onFrame(NEW)
  expect(client.written).toBe(NEW)
})
