import { CordilleraError } from '@cordillera/base'
import { type AppendRequest, sealEntry } from '@cordillera/raft-core'
import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import type { RangeReply, RangeRequest } from '../range-request.js'
import { framesOf, RecordingSink, recordsOf } from '../testing/frames.js'
import { calls, messages, requests, snapshotMessages } from '../testing/samples.js'
import { writeMessage } from './raft-codec.js'
import { PART_BYTES, replyShape, writeReply } from './range-reply-codec.js'
import { writeRequest } from './range-request-codec.js'
import { readFrame } from './read-frame.js'
import { EMPTY_HEAD, FRAME_FLUSH_BYTES, FRAME_HEAD_BYTES, RecordKind } from './record.js'
import { writeRpcError, writeRpcReply, writeRpcRequest } from './rpc-codec.js'
import { writeSnapshotMessage } from './snapshot-codec.js'

const corrupt = expect.objectContaining({ code: 'CORRUPT' })

/** Regression: the overflow check once rejected a single outcome at the highest version. */
const atHighestVersion: { request: RangeRequest; reply: RangeReply } = {
  request: { kind: 'write', rangeId: 1, block: Buffer.from('block'), count: 1 },
  reply: { kind: 'written', outcomes: [Number.MAX_SAFE_INTEGER] },
}

describe('the codec', () => {
  it('round-trips Raft messages in order', async () => {
    await fc.assert(
      fc.property(fc.array(fc.tuple(fc.integer({ min: 1, max: 2 ** 40 }), messages), { maxLength: 20 }), (all) => {
        const frames = framesOf(({ out }) => {
          for (const [rangeId, message] of all) writeMessage(out, rangeId, message)
        })
        expect(recordsOf(frames)).toEqual(all.map(([rangeId, message]) => ({ rangeId, message })))
      }),
      { numRuns: 300 },
    )
  })

  it('round-trips requests and replies', async () => {
    await fc.assert(
      fc.property(fc.array(calls, { maxLength: 8 }), (all) => {
        const sink = new RecordingSink()
        const sent = framesOf((frames) => {
          all.forEach(({ request }, i) => {
            writeRequest(frames.out, i + 1, request)
          })
          all.forEach(({ request, reply }, i) => {
            sink.shapes.set(i + 1, replyShape(request))
            writeReply(frames, i + 1, reply)
          })
        })
        const expected = [
          ...all.map(({ request }, i) => ({ callId: i + 1, request })),
          ...all.map(({ reply }, i) => ({ callId: i + 1, reply })),
        ]
        expect(recordsOf(sent, sink)).toEqual(expected)
      }),
      { numRuns: 300, examples: [[[atHighestVersion]]] },
    )
  })

  it('round-trips snapshot messages', async () => {
    await fc.assert(
      fc.property(fc.array(snapshotMessages, { maxLength: 10 }), (all) => {
        const frames = framesOf(({ out }) => {
          for (const message of all) writeSnapshotMessage(out, message)
        })
        expect(recordsOf(frames)).toEqual(all)
      }),
    )
  })

  it('round-trips RPCs, pings and pongs', () => {
    const body = Buffer.from([0xc0])
    const frames = framesOf(({ out }) => {
      out.u8(RecordKind.ping).varint(300).u8(RecordKind.pong).varint(1).varint(40).varint(7)
      writeRpcRequest(out, 7, 'report', body)
      writeRpcReply(out, 7, body)
      writeRpcError(out, 8, new CordilleraError('JOIN_REFUSED', { detail: 'no: ü' }))
    })
    const error = expect.objectContaining({ code: 'JOIN_REFUSED', message: 'no: ü' })
    const expected = [{ ping: 300 }, { pong: 1 }, { callId: 7, method: 'report', body }, { callId: 7, body }]
    expect(recordsOf(frames)).toEqual([...expected, { callId: 8, error }])
  })

  it('rejects replies that do not match their request, and skips unexpected ones', async () => {
    await fc.assert(
      fc.property(calls, requests, ({ request, reply }, other) => {
        const frames = framesOf((target) => {
          writeReply(target, 1, reply)
          target.out.u8(RecordKind.ping).varint(1)
        })
        expect(recordsOf(frames)).toEqual([{ ping: 1 }])
        const sink = new RecordingSink()
        const shape = replyShape(other)
        sink.shapes.set(1, shape)
        const isSameKind = other.kind === request.kind || ('keys' in other && 'keys' in request)
        const isSame = isSameKind && shape.count === replyShape(request).count
        if (other.kind === 'timestamps' && reply.kind === 'timestamps') return
        if (other.kind === 'index' && reply.kind === 'indexed') return
        if (isSame || reply.kind === 'refused' || reply.kind === 'unknown') return
        if (reply.kind === 'scanned' && other.kind === 'scan' && reply.entries.length <= other.limit) return
        const isPart = reply.kind === 'values' && reply.values.length > 0 && reply.values.length <= shape.count
        if (isPart && 'keys' in other) return
        expect(() => recordsOf(frames, sink)).toThrow(corrupt)
      }),
    )
  })
})

it.each([32, 128])('a scan with only the flag %i runs in the background', (flags) => {
  const frame = Uint8Array.of(...EMPTY_HEAD, RecordKind.scan, 1, 7, 3, 0, flags, 0, 9, 99, 0)
  expect(recordsOf([frame])).toMatchObject([{ request: { kind: 'scan', limit: 9, isBackground: true } }])
})

describe('a large reply', () => {
  it('to a read is split across frames and reassembled', () => {
    const values = Array.from({ length: 40 }, (_, i) =>
      i % 5 === 0 ? undefined : { version: i, value: Buffer.alloc(1 << 20, i) },
    )
    const sink = new RecordingSink()
    const shape = replyShape({
      kind: 'read',
      rangeId: 1,
      epochVersion: 1,
      at: 0,
      byFollower: false,
      keys: values.map(() => 'k'),
    })
    sink.shapes.set(5, shape)
    const sent = framesOf((frames) => writeReply(frames, 5, { kind: 'values', values }))
    expect(sent.length).toBeGreaterThanOrEqual(32)
    for (const { length } of sent) expect(length).toBeLessThan(PART_BYTES + FRAME_FLUSH_BYTES + (1 << 20))
    const [{ reply }] = recordsOf(sent, sink) as [{ reply: { values: typeof values } }]
    expect(reply.values.length).toBe(40)
    reply.values.forEach((value, i) => {
      expect(value?.version).toBe(values[i]?.version)
      expect(Buffer.compare(value?.value ?? Buffer.alloc(0), values[i]?.value ?? Buffer.alloc(0))).toBe(0)
    })
  })

  it('to a scan is split across frames and reassembled', () => {
    const entries = Array.from({ length: 5000 }, (_, i) => ({
      key: `key ${i}`,
      version: i + 1,
      value: Buffer.alloc(1000, i),
    }))
    const request = { kind: 'scan', rangeId: 1, epochVersion: 1, at: 0, start: '', end: null } as const
    const sink = new RecordingSink()
    sink.shapes.set(
      5,
      replyShape({ ...request, reverse: false, byFollower: false, limit: 5000, bytesMax: 1, values: true }),
    )
    const sent = framesOf((frames) => writeReply(frames, 5, { kind: 'scanned', entries, more: true }))
    expect(sent.length).toBeGreaterThan(5)
    const [{ reply }] = recordsOf(sent, sink) as [{ reply: { entries: typeof entries; more: boolean } }]
    expect(reply.more).toBe(true)
    expect(reply.entries.map(({ key, version }) => [key, version])).toEqual(entries.map((e) => [e.key, e.version]))
  })
})

describe('the entries of an append', () => {
  const append = (payloadBytes: number): AppendRequest => ({
    kind: 'append-request',
    from: 1,
    to: 2,
    term: 3,
    prevIndex: 9,
    prevTerm: 2,
    commitIndex: 9,
    entries: [sealEntry(3, 10, 0, Buffer.alloc(18 + payloadBytes, 7))],
  })
  const decoded = (frame: Uint8Array): Uint8Array => {
    const [record] = recordsOf([frame]) as [{ message: AppendRequest }]
    return record.message.entries[0]!.bytes
  }

  it('are copied only if the frame is much larger than they are', () => {
    const [small] = framesOf(({ out }) => writeMessage(out, 1, append(50_000)))
    expect(decoded(small!).buffer).toBe(small!.buffer)
    const [large] = framesOf(({ out }) => {
      writeMessage(out, 1, append(50_000))
      writeMessage(out, 1, append(100_000))
    })
    const bytes = decoded(large!)
    expect(bytes.buffer.byteLength).toBe(50_018)
    expect(Buffer.compare(bytes, append(50_000).entries[0]!.bytes)).toBe(0)
  })

  it.each([8_192, 65_536])('share little memory, even if each arrives in a pool of %i bytes', (poolBytes) => {
    const [frame] = framesOf(({ out }) => writeMessage(out, 1, append(100)))
    const buffers = Array.from({ length: 200 }, () => {
      const pool = Buffer.alloc(poolBytes)
      pool.set(frame!)
      Buffer.allocUnsafe(3_000)
      return decoded(pool.subarray(0, frame!.length)).buffer
    })
    expect([...new Set(buffers)].reduce((sum, { byteLength }) => sum + byteLength, 0)).toBeLessThan(50_000)
  })

  it('are rejected if indexes have gaps or terms are out of order', () => {
    const entry = (term: number, index: number) => sealEntry(term, index, 0, Buffer.alloc(20))
    const bad = [
      [entry(3, 11)],
      [entry(3, 10), entry(3, 12)],
      [entry(1, 10)],
      [entry(3, 10), entry(2, 11)],
      [entry(4, 10)],
    ]
    for (const entries of bad) {
      const frames = framesOf(({ out }) => writeMessage(out, 1, { ...append(1), entries }))
      expect(() => recordsOf(frames)).toThrow(corrupt)
    }
  })
})

describe('readFrame', () => {
  const anyFrame = fc
    .tuple(fc.array(fc.tuple(fc.integer({ min: 1, max: 9 }), messages), { maxLength: 5 }), fc.array(calls))
    .map(([raft, all]) => {
      const [frame] = framesOf((frames) => {
        for (const [rangeId, message] of raft) writeMessage(frames.out, rangeId, message)
        all.forEach(({ request, reply }, i) => {
          writeRequest(frames.out, i + 1, request)
          writeReply(frames, i + 1, reply)
        })
        writeRpcRequest(frames.out, 1, 'm', Buffer.from([0xc0]))
        writeRpcError(frames.out, 1, new CordilleraError('CLOSED'))
      })
      return { frame: frame!, requests: all.map(({ request }) => request) }
    })

  /** Either decodes or throws CORRUPT. */
  function decode(frame: Uint8Array, sink: RecordingSink): void {
    try {
      readFrame(frame, sink)
    } catch (error) {
      expect(error).toBeInstanceOf(CordilleraError)
      expect((error as CordilleraError).code).toBe('CORRUPT')
    }
  }

  it('throws only CORRUPT on random bytes', async () => {
    await fc.assert(
      fc.property(
        fc.uint8Array({ maxLength: 200 }),
        fc.integer({ min: 1, max: 50 }),
        requests,
        (bytes, kind, request) => {
          const sink = new RecordingSink()
          for (let i = 1; i < 4; i++) sink.shapes.set(i, replyShape(request))
          const head = Buffer.from([...EMPTY_HEAD, kind])
          decode(Buffer.concat([head, bytes]), sink)
          decode(bytes, sink)
        },
      ),
      { numRuns: 5000 },
    )
  })

  it('throws only CORRUPT on mutated frames', async () => {
    const mutation = fc.record({ at: fc.nat(), byte: fc.nat(255), cut: fc.option(fc.nat()) })
    await fc.assert(
      fc.property(anyFrame, fc.array(mutation, { minLength: 1, maxLength: 4 }), (sample, mutations) => {
        let frame = Buffer.from(sample.frame)
        for (const { at, byte, cut } of mutations) {
          frame[FRAME_HEAD_BYTES + (at % Math.max(1, frame.length - FRAME_HEAD_BYTES))] = byte
          if (cut !== null) frame = frame.subarray(0, Math.max(1, cut % (frame.length + 1)))
        }
        const sink = new RecordingSink()
        sample.requests.forEach((request, i) => {
          sink.shapes.set(i + 1, replyShape(request))
        })
        decode(frame, sink)
      }),
      { numRuns: 2000 },
    )
  })

  it('rejects huge counts and lengths without allocating', () => {
    const huge = [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x0f]
    const bodies = [
      [RecordKind.appendRequest, 1, 1, 2, 3, 0, 0, 0, ...huge, ...huge],
      [RecordKind.read, 1, 1, 1, ...huge],
      [RecordKind.write, 1, 1, ...huge, 0],
      [RecordKind.written, 1, 1, 10, 0, 0, 0, 1, ...huge, 1],
      [RecordKind.values, 1, 1, 9, 0, 0, 0, ...huge],
      [RecordKind.scanned, 1, 1, 10, 0, 0, 0, 0, ...huge],
      [RecordKind.refused, 1, 1, 10, 0, 0, 0, 0, 0, ...huge],
      [RecordKind.rpcRequest, 1, 1, 65, ...huge],
    ]
    for (const body of bodies) {
      const sink = new RecordingSink()
      sink.shapes.set(1, { kind: 'scan', count: 10, values: undefined, entries: undefined })
      expect(() => readFrame(Buffer.from([...EMPTY_HEAD, ...body]), sink)).toThrow(corrupt)
    }
  })
})
