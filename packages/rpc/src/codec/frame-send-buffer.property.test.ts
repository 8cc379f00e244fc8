import { Buffer } from 'node:buffer'
import { frameBuffers } from '@cordillera/base'
import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { RecordingSink, recordsOf } from '../testing/frames.js'
import { FrameSendBuffer } from './frame-send-buffer.js'
import { writeRpcReply } from './rpc-codec.js'

const STREAMS = 3
const step = fc.oneof(
  fc.record({ stream: fc.nat(STREAMS - 1), bytes: fc.oneof(fc.nat(5_000), fc.nat(100_000)) }),
  fc.constantFrom('echo', 'tick', 'flush'),
)

it('delivers every record once and in the order of its stream, however the echoes come', async () => {
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 40 }), (steps) => {
      let nowMs = 0
      const marks: number[] = []
      const sink = Object.assign(new RecordingSink(), { onMark: (bytes: number) => void marks.push(bytes) })
      const frames = new FrameSendBuffer({
        send: (frame) => {
          recordsOf([Buffer.from(frame)], sink)
          frameBuffers.release(frame.fill(0))
          return true
        },
        writerBytesMax: 32 * 1024,
        durableBatch: () => 0,
        now: () => nowMs,
        roundTripMs: () => 0,
        bypassesWindow: () => false,
      })
      const sent: { callId: number; body: Buffer }[] = []
      for (const [i, one] of steps.entries()) {
        nowMs += 10
        if (one === 'echo') frames.onEcho(marks.shift() ?? 0)
        else if (one === 'tick') for (let n = 0; n < 50; n++) frames.tick()
        else if (one === 'flush') frames.flush()
        else {
          const record = { callId: i * STREAMS + one.stream, body: Buffer.alloc(one.bytes, `${i}abcdef`) }
          const start = frames.out.length
          writeRpcReply(frames.out, record.callId, record.body)
          frames.endData(one.stream, start)
          sent.push(record)
        }
      }
      frames.tick()
      while (marks.length > 0) frames.onEcho(marks.shift()!)
      frames.flush()
      const byStream = (records: typeof sent) =>
        [...records]
          .sort((a, b) => (a.callId % STREAMS) - (b.callId % STREAMS))
          .map(({ callId, body }) => `${callId} ${body.toString('latin1')}`)
      expect(byStream(sink.records as typeof sent)).toEqual(byStream(sent))
    }),
  )
})
