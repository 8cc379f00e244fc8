import { Buffer } from 'node:buffer'
import { CordilleraError, PROTOCOL_NEWEST } from '@cordillera/base'
import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { applyEntry } from './apply/apply-entry.js'
import { RangeMetadata } from './apply/range-metadata.js'
import {
  type Command,
  checkWriteBlock,
  decodeWriteBlock,
  holdsPut,
  joinBlocks,
  keyOfCommand,
  WriteBlockBuilder,
} from './commands/write-block.js'
import { type DedupSessionId, isConditional, NO_SESSION } from './commands/write-guard.js'
import { decodeStoredValue, encodeStoredValue } from './data/stored-value.js'
import type { Descriptor } from './descriptors/descriptor.js'
import { decodeDescriptor, encodeDescriptor } from './descriptors/descriptor-codec.js'
import { TTL_MS_MAX } from './limits.js'

const id = fc.integer({ min: 1, max: Number.MAX_SAFE_INTEGER })
const counter = fc.nat(Number.MAX_SAFE_INTEGER)
const key = fc.uint8Array({ maxLength: 12 }).map((bytes) => Buffer.from(bytes).toString('latin1'))
const value = fc.uint8Array({ maxLength: 40 }).map((bytes) => Buffer.from(bytes))

const descriptor: fc.Arbitrary<Descriptor> = fc
  .record({
    rangeId: id,
    start: key,
    width: fc.option(key),
    epoch: fc.record({ version: counter, confVersion: counter }),
    replicas: fc.uniqueArray(
      fc.record({ replicaId: id, nodeId: id, type: fc.constantFrom('voter' as const, 'learner' as const) }),
      { maxLength: 5, comparator: (a, b) => a.nodeId === b.nodeId || a.replicaId === b.replicaId },
    ),
  })
  .map(({ width, ...rest }) => ({ ...rest, end: width === null ? null : `${rest.start}${width}\x00` }))

const sequence = fc.oneof(fc.nat(20), fc.nat(2 ** 51))
const guard = fc.record(
  {
    ifVersion: counter,
    ifPresent: fc.constant(true as const),
    idempotency: fc.uint8Array({ minLength: 32, maxLength: 32 }).map((bytes) => Buffer.from(bytes)),
  },
  { requiredKeys: [] },
)
/** An empty guard decodes as no guard. */
const guarded = fc.option(guard).map((each) => (each === null || Object.keys(each).length === 0 ? {} : { guard: each }))
const ttlMs = fc.option(fc.integer({ min: 1, max: TTL_MS_MAX }), { nil: undefined })
const command: fc.Arbitrary<Command> = fc.oneof(
  fc
    .record({ kind: fc.constant('put' as const), sequence, key, value, guarded, ttlMs })
    .map(({ guarded: { guard: wanted }, ttlMs: ends, ...rest }) => {
      const guard = ends === undefined ? wanted : { ...wanted, ttlMs: ends }
      return guard === undefined ? rest : { ...rest, guard }
    }),
  fc
    .record({ kind: fc.constant('delete' as const), sequence, key, guarded })
    .map(({ guarded: extra, ...rest }) => ({ ...rest, ...extra })),
)
const unguarded: fc.Arbitrary<Command> = command.map(({ guard: _, ...rest }) => rest as Command)
const session = fc.record({ nodeId: counter, incarnation: counter })
const block = fc.record({
  epochVersion: fc.nat(3),
  session,
  lowestOutstanding: sequence,
  sentAfter: sequence,
  commands: fc.array(command, { maxLength: 6 }),
})
const plainBlock = fc.record({
  epochVersion: fc.nat(3),
  session: fc.constant(NO_SESSION),
  lowestOutstanding: fc.constant(0),
  sentAfter: fc.constant(0),
  commands: fc.array(unguarded, { maxLength: 6 }),
})

interface Block {
  epochVersion: number
  session: DedupSessionId
  lowestOutstanding: number
  sentAfter: number
  commands: Command[]
}

function encodeBlock({ epochVersion, session: by, lowestOutstanding, sentAfter, commands }: Block): Uint8Array {
  const builder = new WriteBlockBuilder(epochVersion, by, 1)
  for (const each of commands) {
    if (each.kind === 'put') builder.put(each.sequence, each.key, each.value, each.guard)
    else builder.delete(each.sequence, each.key, each.guard)
  }
  return builder.take(lowestOutstanding, sentAfter)
}

/** Random bytes, and valid ones with a few bytes changed, cut off or repeated. */
function spoilt(valid: fc.Arbitrary<Uint8Array>): fc.Arbitrary<Uint8Array> {
  const change = fc.record({ at: fc.nat(), byte: fc.nat(255) })
  const mutated = fc
    .record({ bytes: valid, changes: fc.array(change, { maxLength: 4 }), length: fc.option(fc.nat(200)) })
    .map(({ bytes, changes, length }) => {
      const copy = Buffer.from(bytes)
      for (const { at, byte } of changes) if (copy.length > 0) copy[at % copy.length] = byte
      return length === null ? copy : copy.subarray(0, length)
    })
  return fc.oneof(mutated, fc.uint8Array({ maxLength: 120 }))
}

/** Returns undefined on `CORRUPT`. Any other exception fails the test. */
function decoded<T>(decode: () => T): T | undefined {
  try {
    return decode()
  } catch (error) {
    if (error instanceof CordilleraError && error.code === 'CORRUPT') return undefined
    throw error
  }
}

const runs = { numRuns: 2000 }

describe('codecs', () => {
  it('round-trip descriptors', async () => {
    await fc.assert(
      fc.property(descriptor, (d) => {
        expect(decodeDescriptor(encodeDescriptor(d, PROTOCOL_NEWEST))).toEqual(d)
      }),
    )
  })

  it('round-trip write blocks', async () => {
    await fc.assert(
      fc.property(block, (b) => {
        const guards = b.commands.flatMap((command) => {
          const step = command.kind === 'transaction' ? command.step : undefined
          const inner = step?.step === 'group' || step?.step === 'lock' ? step.mutations.map(({ guard }) => guard) : []
          return [command.guard, ...inner]
        })
        const needsState =
          guards.some((guard) => guard !== undefined && isConditional(guard)) ||
          b.commands.some(({ guard }) => guard?.idempotency !== undefined)
        const expected = { ...b, count: b.commands.length, needsState }
        expect(decodeWriteBlock(encodeBlock(b))).toEqual(expected)
        const keys = b.commands.map((_, i) => keyOfCommand(encodeBlock(b), i))
        expect(keys).toEqual(b.commands.map((each) => each.key))
      }),
    )
  })

  it('detect whether a block has a put', async () => {
    await fc.assert(
      fc.property(block, (b) => {
        expect(holdsPut(encodeBlock(b))).toBe(b.commands.some(({ kind }) => kind === 'put'))
      }),
    )
  })

  it('reject malformed descriptors, and accept only those that round-trip', async () => {
    await fc.assert(
      fc.property(spoilt(descriptor.map((d) => encodeDescriptor(d, PROTOCOL_NEWEST))), (bytes) => {
        const d = decoded(() => decodeDescriptor(bytes))
        if (d !== undefined) expect(decodeDescriptor(encodeDescriptor(d, PROTOCOL_NEWEST))).toEqual(d)
      }),
      runs,
    )
  })

  it('reject the same write blocks when checking and when decoding', async () => {
    await fc.assert(
      fc.property(spoilt(block.map(encodeBlock)), (bytes) => {
        const b = decoded(() => decodeWriteBlock(bytes))
        const header = decoded(() => checkWriteBlock(bytes))
        expect(header?.count).toBe(b?.commands.length)
        expect(header?.epochVersion).toBe(b?.epochVersion)
      }),
      runs,
    )
  })

  it('reject malformed stored values', async () => {
    const stored = fc
      .tuple(fc.integer({ min: 1, max: 2 ** 52 }), value, fc.option(fc.nat(2 ** 52 - 1), { nil: undefined }))
      .map(([version, bytes, lives]) => encodeStoredValue(version, bytes, lives && version + lives))
    await fc.assert(
      fc.property(spoilt(stored), (bytes) => {
        const v = decoded(() => decodeStoredValue(bytes))
        if (v !== undefined) expect(Buffer.compare(encodeStoredValue(v.version, v.value, v.expiresAt), bytes)).toBe(0)
      }),
      runs,
    )
  })
})

describe('applying an entry', () => {
  const newView = () => ({
    descriptor: { rangeId: 1, start: '\x20', end: '\xc0', epoch: { version: 1, confVersion: 0 }, replicas: [] },
    metadata: new RangeMetadata(),
    versionOf: () => 0,
    endOf: () => 0,
    modifiedOf: () => undefined,
    valueHeaderOf: () => undefined,
    idempotencyRecordOf: () => undefined,
  })

  it('matches a naive model that filters whole blocks and concatenates them', async () => {
    await fc.assert(
      fc.property(fc.array(plainBlock, { maxLength: 5 }), (blocks) => {
        const { writes, results } = applyEntry(newView(), joinBlocks(0, 4, blocks.map(encodeBlock)))
        const accepted = blocks.filter(
          (b) => b.epochVersion === 1 && b.commands.every((c) => c.key >= '\x20' && c.key < '\xc0'),
        )
        let version = 4
        const versions = new Map(blocks.map((b) => [b, b.commands.map(() => version++)]))
        expect(
          Array.from(writes, ({ key: written, value: bytes, version: at }) => ({
            key: written,
            value: bytes,
            version: at,
          })),
        ).toEqual(
          accepted.flatMap((b) =>
            b.commands.map((c, i) => ({
              key: c.key,
              value: c.kind === 'put' ? c.value : undefined,
              version: versions.get(b)![i],
            })),
          ),
        )
        expect(results).toEqual(
          blocks.map((b) =>
            accepted.includes(b) ? { kind: 'applied', outcomes: versions.get(b) } : { kind: 'epoch-mismatch' },
          ),
        )
      }),
      runs,
    )
  })

  it('gives the same writes and dedup table on every replica', async () => {
    await fc.assert(
      fc.property(fc.array(block, { maxLength: 5 }), (blocks) => {
        const payload = joinBlocks(0, 4, blocks.map(encodeBlock))
        const [here, there] = [newView(), newView()]
        expect(applyEntry(here, payload)).toEqual(applyEntry(there, payload, 0, true))
        expect(Buffer.compare(here.metadata.encode(PROTOCOL_NEWEST), there.metadata.encode(PROTOCOL_NEWEST))).toBe(0)
      }),
    )
  })

  it('refuses a malformed payload', async () => {
    const payload = fc.array(block, { maxLength: 3 }).map((blocks) => joinBlocks(0, 4, blocks.map(encodeBlock)))
    await fc.assert(
      fc.property(spoilt(payload), (bytes) => {
        decoded(() => applyEntry(newView(), bytes))
      }),
      runs,
    )
  })
})
