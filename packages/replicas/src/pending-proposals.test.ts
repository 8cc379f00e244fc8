import { WriteBlockBuilder } from '@cordillera/ranges'
import type { RangeReply } from '@cordillera/rpc'
import { describe, expect, it } from 'vitest'
import { type PendingBlock, PendingProposals } from './pending-proposals.js'

function blockInto(replies: string[], name: string): PendingBlock {
  const reply = (r: RangeReply): void => {
    replies.push(`${name}:${r.kind === 'refused' ? r.reason : r.kind}`)
  }
  return { block: new Uint8Array(1), count: 1, reply }
}

describe('Proposals', () => {
  it('finds exactly the keys and spans that a proposal writes, in whatever order', () => {
    const builder = new WriteBlockBuilder(1)
    const written = ['m', '\xff', 'd', 'm', 'd\x00']
    for (const key of written) builder.delete(0, key)
    const proposals = new PendingProposals()
    proposals.add(5, 2, [{ block: builder.take(), count: written.length, reply: () => {} }])
    const keys = ['', 'a', 'd', 'd\x00', 'e', 'm', 'z', '\xff', '\xff\x00']
    for (const start of keys) {
      expect(proposals.lastWriteOf(start)).toBe(written.includes(start) ? 5 : 0)
      for (const end of [...keys, null]) {
        const isWritten = written.some((key) => key >= start && (end === null || key < end))
        expect(proposals.lastWriteOf({ start, end })).toBe(isWritten ? 5 : 0)
      }
    }
  })

  it('returns the blocks of an entry when it applies', () => {
    const replies: string[] = []
    const proposals = new PendingProposals()
    const block = blockInto(replies, 'a')
    proposals.add(5, 2, [block])
    expect(proposals.takeApplied(4, 2)).toBeUndefined()
    expect(proposals.takeApplied(5, 2)).toEqual([block])
    expect(proposals.size).toBe(0)
    expect(replies).toEqual([])
  })

  it('answers "lost" once a later term applies at or before the index', () => {
    const replies: string[] = []
    const proposals = new PendingProposals()
    proposals.add(5, 2, [blockInto(replies, 'a')])
    proposals.add(6, 2, [blockInto(replies, 'b')])
    proposals.takeApplied(4, 2)
    expect(replies).toEqual([])
    expect(proposals.takeApplied(5, 3)).toBeUndefined()
    expect(replies).toEqual(['a:lost', 'b:lost'])
    expect(proposals.size).toBe(0)
  })

  it('keeps the proposals of a later term', () => {
    const replies: string[] = []
    const proposals = new PendingProposals()
    const kept = blockInto(replies, 'c')
    proposals.add(6, 2, [blockInto(replies, 'a')])
    proposals.add(7, 2, [blockInto(replies, 'b')])
    proposals.add(7, 4, [kept])
    proposals.takeApplied(5, 3)
    expect(replies).toEqual(['a:lost', 'b:lost'])
    proposals.takeApplied(6, 4)
    expect(proposals.takeApplied(7, 4)).toEqual([kept])
  })

  it('distinguishes proposals of two terms at the same index', () => {
    const replies: string[] = []
    const proposals = new PendingProposals()
    proposals.add(5, 2, [blockInto(replies, 'a')])
    proposals.add(6, 2, [blockInto(replies, 'b')])
    proposals.add(7, 2, [blockInto(replies, 'c')])
    const again = blockInto(replies, 'd')
    proposals.add(6, 4, [again])
    proposals.takeApplied(5, 2)
    expect(proposals.takeApplied(6, 4)).toEqual([again])
    expect(replies).toEqual(['b:lost', 'c:lost'])
    expect(proposals.size).toBe(0)
  })

  it('answers "unknown" to open proposals when they are abandoned', () => {
    const replies: string[] = []
    const proposals = new PendingProposals()
    for (let index = 1; index <= 200; index++) proposals.add(index, 1, [blockInto(replies, `${index}`)])
    for (let index = 1; index < 199; index++) proposals.takeApplied(index, 1)
    expect(proposals.size).toBe(2)
    proposals.abandon()
    proposals.abandon()
    expect(replies).toEqual(['199:unknown', '200:unknown'])
  })
})
