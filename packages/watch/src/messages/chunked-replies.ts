import { Buffer } from 'node:buffer'
import {
  ByteReader,
  ByteWriter,
  CordilleraError,
  isClientId,
  type MemoryReservation,
  NONE,
  type NodeId,
  outOfMemory,
} from '@cordillera/base'
import { type Change, readChanges, writeChanges } from '@cordillera/ranges'
import type { RpcEndpoint } from '@cordillera/rpc'
import type { WatchContext } from '../watch-context.js'
import {
  BACKED_UP_MS_MAX,
  type ChunkedPayload,
  LONG_POLL_MS,
  PAYLOAD_CHUNK,
  type PackedAnswers,
  type QueryAnswer,
} from './watch-rpcs.js'

/**
 * Twice the usual page, so that most payloads need one call. It is well below the limit on a call's
 * body.
 */
const CHUNK_BYTES = 2 << 20
/** The most that the type, the version, the expiry and the lengths of one change take. */
const HEADER_BYTES = 24
/** A version can exceed any budget, and must still arrive. A user has room for one such payload. */
const CHARGED_FRACTION_MAX = 3 / 8

type ChangeLists = readonly (readonly Change[])[]

interface KeptPayload {
  readonly to: NodeId
  readonly memory: MemoryReservation
  readonly bytes: Uint8Array
  /** The end of the chunks that were sent. */
  sentBytes: number
  usedAtMs: number
  backedUpAtMs: number
}

/**
 * Carries changes in the replies of RPCs. One version can be far larger than a reply, so the node
 * keeps a large payload for a moment, and the caller fetches it in chunks.
 */
export class ChunkedReplies {
  readonly #context: WatchContext
  readonly #kept = new Map<number, KeptPayload>()

  constructor(context: WatchContext) {
    this.#context = context
    context.rpc.handle(PAYLOAD_CHUNK, ({ ticket, offset }, from) => this.#chunk(ticket, offset, from))
  }

  /** Throws OVERLOADED for a large payload while others use up the memory. */
  pack(lists: ChangeLists, to: NodeId): ChunkedPayload {
    const { clock, random, links } = this.#context
    let capacity = HEADER_BYTES * (1 + lists.length)
    for (const list of lists) for (const { key, value } of list) capacity += HEADER_BYTES + key.length + value.length
    const memory = links.clientBudget.openWatch(isClientId(to) ? to : NONE)
    const chargedBytes = Math.min(capacity, Math.floor(memory.pool.bytesMax * CHARGED_FRACTION_MAX))
    if (capacity > CHUNK_BYTES && !memory.fits(chargedBytes)) throw outOfMemory()
    const writer = new ByteWriter(capacity, links.protocolFor(to)).stamp()
    for (const list of lists) writeChanges(writer, list)
    const bytes = writer.view()
    if (bytes.length <= CHUNK_BYTES) return { bytes, length: bytes.length, ticket: 0 }
    memory.charge(chargedBytes)
    // A counter would repeat its tickets after a restart.
    const ticket = 1 + random.u32() + 2 ** 32 * random.below(2 ** 20)
    this.#kept.set(ticket, { to, memory, bytes, sentBytes: CHUNK_BYTES, usedAtMs: clock.now(), backedUpAtMs: 0 })
    return { bytes: bytes.subarray(0, CHUNK_BYTES), length: bytes.length, ticket }
  }

  packAnswers(answers: readonly QueryAnswer[], to: NodeId): PackedAnswers {
    const lists = answers.map(({ changes }) => changes)
    return { parts: answers.map(({ parts }) => parts), payload: this.pack(lists, to) }
  }

  onSecond(): void {
    const { clock, links } = this.#context
    for (const [ticket, kept] of this.#kept) {
      // The caller asks for the next chunk only when it has the previous one.
      if (links.isBackedUp?.(kept.to)) kept.backedUpAtMs = Math.min(clock.now(), kept.usedAtMs + BACKED_UP_MS_MAX)
      if (clock.now() - Math.max(kept.usedAtMs, kept.backedUpAtMs) > LONG_POLL_MS) this.#drop(ticket)
    }
  }

  #drop(ticket: number): void {
    this.#kept.get(ticket)?.memory.close()
    this.#kept.delete(ticket)
  }

  #chunk(ticket: number, offset: number, from: NodeId): Uint8Array {
    const kept = this.#kept.get(ticket)
    // A caller that could repeat a chunk could keep the payload forever.
    if (kept?.to !== from || offset !== kept.sentBytes) {
      throw new CordilleraError('NOT_FOUND', { detail: 'the payload has expired' })
    }
    kept.sentBytes += CHUNK_BYTES
    kept.usedAtMs = this.#context.clock.now()
    if (offset + CHUNK_BYTES >= kept.bytes.length) this.#drop(ticket)
    return kept.bytes.subarray(offset, offset + CHUNK_BYTES)
  }
}

export async function unpackAnswers(
  rpc: RpcEndpoint,
  from: NodeId,
  { parts, payload }: PackedAnswers,
): Promise<QueryAnswer[]> {
  return (await unpack(rpc, from, payload)).map((changes, i) => ({ parts: parts[i]!, changes }))
}

export async function unpack(
  rpc: RpcEndpoint,
  from: NodeId,
  { bytes, length, ticket }: PackedAnswers['payload'],
): Promise<ChangeLists> {
  const whole = Buffer.allocUnsafeSlow(length)
  whole.set(bytes)
  for (let offset = bytes.length; offset < length;) {
    const chunk = await rpc.call(from, PAYLOAD_CHUNK, { ticket, offset })
    whole.set(chunk, offset)
    offset += chunk.length
  }
  const reader = new ByteReader(whole).stamp()
  const lists: Change[][] = []
  while (reader.remaining > 0) lists.push(readChanges(reader))
  return lists
}
