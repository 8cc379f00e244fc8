import { ByteReader, CordilleraError, SeededRandom } from '@cordillera/base'
import { expect, it } from 'vitest'
import { FRAME_HEAD_BYTES, RecordKind } from '../codec/record.js'
import {
  encodeMissingLinks,
  encodeRelayed,
  isRelayFrame,
  type MissingLinks,
  type RelayedFrame,
  readMissingLinks,
  readRelayed,
} from './relay-codec.js'

const frame = Buffer.from([...new Uint8Array(FRAME_HEAD_BYTES), RecordKind.ping, 1])
const report: MissingLinks = { node: 3, incarnation: 70_000, version: 2, missing: [1, 300] }
const relayed: RelayedFrame[] = [
  { step: 'open', route: [1, 300, 2], connection: 2 ** 40, number: 7, frame: new Uint8Array(0) },
  { step: 'accept', route: [2, 300, 1], connection: 2 ** 40, number: 8, frame: new Uint8Array(0) },
  { step: 'data', route: [1, 300, 4, 2], connection: 2 ** 40, number: 70_000, frame },
  { step: 'end', route: [1, 300, 2], connection: 2 ** 40, number: 0, frame: new Uint8Array(0) },
]

const body = (bytes: Uint8Array): ByteReader => new ByteReader(bytes, FRAME_HEAD_BYTES + 1)

it('round-trips reports and relayed frames', () => {
  expect(isRelayFrame(frame)).toBe(false)
  const encoded = encodeMissingLinks(report)
  expect(isRelayFrame(encoded)).toBe(true)
  expect(readMissingLinks(body(encoded))).toEqual(report)
  for (const one of relayed) {
    const read = readRelayed(body(encodeRelayed(one)))
    expect({ ...read, frame: Buffer.from(read.frame) }).toEqual({ ...one, frame: Buffer.from(one.frame) })
  }
})

it('throws only CORRUPT on mutated frames', () => {
  const random = new SeededRandom(5)
  const samples = [encodeMissingLinks(report), ...relayed.map(encodeRelayed)]
  for (let i = 0; i < 20_000; i++) {
    const sample = samples[i % samples.length]!
    const bytes = Buffer.from(sample.subarray(0, FRAME_HEAD_BYTES + 1 + random.below(sample.length)))
    const at = FRAME_HEAD_BYTES + 1 + random.below(sample.length)
    if (at < bytes.length) bytes[at] = random.below(256)
    try {
      if (i % samples.length === 0) readMissingLinks(body(bytes))
      else expect(new Set(readRelayed(body(bytes)).route).size).toBeGreaterThan(2)
    } catch (error) {
      if (!(error instanceof CordilleraError)) throw error
      expect(error.code).toBe('CORRUPT')
    }
  }
})
