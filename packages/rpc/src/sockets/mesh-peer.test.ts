import { describe, expect, it } from 'vitest'
import type { Hello } from './hello.js'
import { decideAdmission, decideHello, MeshPeer } from './mesh-peer.js'

const own = { clusterId: 'c', nodeId: 2, incarnation: 7 }
const hello = (more: Partial<Hello> = {}): Hello => ({
  role: 'node',
  clusterId: 'c',
  nodeId: 1,
  incarnation: 3,
  expectedNodeId: 2,
  losses: 4,
  ...more,
})

describe('decideHello', () => {
  const reasonOf = (more: Partial<Hello>, expected = 0): string | undefined =>
    decideHello(own, hello(more), expected)?.reason

  it('accepts a cluster member that dialled this node', () => {
    expect(reasonOf({})).toBeUndefined()
    expect(reasonOf({}, 1)).toBeUndefined()
    expect(reasonOf({ expectedNodeId: 0, incarnation: 4 })).toBeUndefined()
    // Old incarnations are detected later, after authentication.
    expect(reasonOf({ incarnation: 2 })).toBeUndefined()
  })

  it('refuses all others with a reason', () => {
    expect(reasonOf({ clusterId: 'd' })).toBe('cluster')
    expect(reasonOf({ nodeId: 2 })).toBe('self')
    expect(reasonOf({ nodeId: 0 })).toBe('wrong-node')
    expect(reasonOf({ expectedNodeId: 3 })).toBe('wrong-node')
    expect(reasonOf({}, 3)).toBe('wrong-node')
    expect(reasonOf({ role: 'one-shot', clusterId: '' })).toBe('not-ready')
  })
})

describe('decideAdmission', () => {
  const connection = { socket: undefined as never, incarnation: 3, peerLosses: 4, sinceMs: 0, firstFrameMs: undefined }
  const peerWith = (more: Partial<MeshPeer>): MeshPeer => Object.assign(new MeshPeer(1), more)
  const reasonOf = (peer: MeshPeer, more: Partial<Hello>, side: 'dialler' | 'acceptor', self = 2): string | undefined =>
    decideAdmission(self, peer, hello(more), side)?.reason

  it('replaces a connection only if the peer has lost it or restarted', () => {
    const peer = peerWith({ connection })
    expect(reasonOf(peer, { losses: 4 }, 'acceptor')).toBe('duplicate')
    expect(reasonOf(peer, { losses: 5 }, 'acceptor')).toBeUndefined()
    expect(reasonOf(peer, { losses: 5 }, 'dialler')).toBe('duplicate')
    expect(reasonOf(peer, { incarnation: 4, losses: 0 }, 'acceptor')).toBeUndefined()
    expect(reasonOf(peer, { incarnation: 4, losses: 0 }, 'dialler')).toBeUndefined()
    expect(reasonOf(peer, { incarnation: 2, losses: 9 }, 'acceptor')).toBe('stale-incarnation')
  })

  it('takes a dial for a clone only if the peer was using its connection before the dial arrived', () => {
    const reasonAt = (acceptedMs: number, firstFrameMs: number | undefined, losses = 4): string | undefined => {
      const peer = peerWith({ connection: { ...connection, firstFrameMs } })
      return decideAdmission(2, peer, hello({ losses }), 'acceptor', acceptedMs)?.reason
    }
    expect([reasonAt(11, 10), reasonAt(11, 10, 0), reasonAt(11, 10, 5)]).toEqual(['clone', 'clone', undefined])
    expect([reasonAt(9, 10), reasonAt(10, 10), reasonAt(11, undefined)]).toEqual(Array(3).fill('duplicate'))
  })

  it('prefers the dial of the higher node id when confirmations cross', () => {
    const shaking = (hasConfirmed: boolean, incarnation = 3): MeshPeer =>
      peerWith({ handshake: { hasConfirmed, peer: hello({ incarnation }) } as never })
    expect(reasonOf(shaking(true), {}, 'acceptor')).toBe('duplicate')
    expect(reasonOf(shaking(false), {}, 'acceptor')).toBeUndefined()
    expect(reasonOf(shaking(true, 2), {}, 'acceptor')).toBeUndefined()
    expect(reasonOf(shaking(true), {}, 'dialler')).toBeUndefined()
    expect(decideAdmission(2, shaking(true), hello({ nodeId: 3 }), 'acceptor')).toBeUndefined()
  })
})
