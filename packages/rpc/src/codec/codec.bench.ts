/**
 * Measures encoding and decoding, in ns per message. Bundle it, then run `node bench.mjs`:
 * `npx rolldown packages/rpc/src/codec/codec.bench.ts --platform node --format esm -o bench.mjs`
 */

import { Buffer } from 'node:buffer'
import { type Message, sealEntry } from '@cordillera/raft-core'
import type { RangeReply, RangeRequest } from '../range-call.js'
import { RecordedSink } from '../testing/frames.js'
import { OutgoingFrames } from './outgoing-frames.js'
import { writeMessage } from './raft-codec.js'
import { replyShape, writeReply } from './range-reply-codec.js'
import { writeRequest } from './range-request-codec.js'
import { readFrame } from './read-frame.js'

const FRAMES = 20_000
const PER_FRAME = 64
const from = { from: 101, to: 205, term: 7 }
const samples: Readonly<Record<string, Message>> = {
  heartbeat: { kind: 'heartbeat', ...from, commitIndex: 123_456, readRound: 9, quiesce: false },
  'append reply': { kind: 'append-reply', ...from, accepted: true, index: 123_456, hintIndex: 0, hintTerm: 0 },
  'append of one entry of 330 B': append(1),
  'append of four entries of 330 B': append(4),
}
const block = Buffer.alloc(300)
const calls: Readonly<Record<string, [RangeRequest, RangeReply]>> = {
  'write of 300 B': [
    { kind: 'write', rangeId: 5, count: 1, block },
    { kind: 'written', outcomes: [123_456] },
  ],
  'read of four keys': [
    {
      kind: 'read',
      rangeId: 5,
      epochVersion: 1,
      at: 0,
      byFollower: false,
      keys: new Array<string>(4).fill('default\x000123456789abcdef'),
    },
    { kind: 'values', values: new Array(4).fill({ version: 123_456, value: Buffer.alloc(256) }) },
  ],
}

function append(count: number): Message {
  const entries = Array.from({ length: count }, (_, i) => sealEntry(7, 1001 + i, 0, Buffer.alloc(348)))
  return { kind: 'append-request', ...from, prevIndex: 1000, prevTerm: 7, commitIndex: 999, entries }
}

let handled = 0
class CountingSink extends RecordedSink {
  shape: ReturnType<typeof replyShape> | undefined
  override onRaft(): void {
    handled++
  }
  override onRequest(): void {
    handled++
  }
  override shapeOf(): ReturnType<typeof replyShape> | undefined {
    return this.shape === undefined ? undefined : { ...this.shape, values: undefined, entries: undefined }
  }
  override onReply(): void {
    handled++
  }
}

function measure(name: string, write: (frames: OutgoingFrames) => void, sink = new CountingSink()): void {
  let frame: Uint8Array = Buffer.alloc(0)
  const frames = new OutgoingFrames(
    (one) => {
      frame = one
      return true
    },
    () => 0,
  )
  const writeFrame = (): void => {
    for (let i = 0; i < PER_FRAME; i++) write(frames)
    frames.flush()
  }
  const read = (): void => readFrame(frame, sink)
  const [encodeNs, decodeNs] = [nsPerMessage(writeFrame), nsPerMessage(read)]
  const bytes = Math.round(frame.length / PER_FRAME)
  console.log(`${name}: ${bytes} B, encode ${encodeNs} ns, decode ${decodeNs} ns`)
}

function nsPerMessage(run: () => void): number {
  let best = Number.POSITIVE_INFINITY
  for (let round = 0; round < 5; round++) {
    const start = performance.now()
    for (let i = 0; i < FRAMES / 5; i++) run()
    best = Math.min(best, performance.now() - start)
  }
  return Math.round((best * 1e6) / ((FRAMES / 5) * PER_FRAME))
}

for (const [name, message] of Object.entries(samples)) measure(name, ({ out }) => writeMessage(out, 5, message))
for (const [name, [request, reply]] of Object.entries(calls)) {
  measure(`request: ${name}`, ({ out }) => writeRequest(out, 1234, request))
  const sink = new CountingSink()
  sink.shape = replyShape(request)
  measure(`reply: ${name}`, (frames) => writeReply(frames, 1234, reply), sink)
}
console.log(`${handled} records`)
