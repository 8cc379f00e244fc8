import { Buffer } from 'node:buffer'
import { Readable } from 'node:stream'
import { EntrySchema, ProblemSchema, ScanQuery, ScanSchema } from '@cordillera/api'
import { badRequest, type Logger, type MemoryReservation, REQUEST_TIMEOUT_MS, SMALL_CALL_BYTES } from '@cordillera/base'
import type { ScanResult } from '@cordillera/ranges'
import type { FastifyReply, FastifyRequest } from 'fastify'
import { Type } from 'typebox'
import { PAGE_BYTES_MAX } from '../limits.js'
import type { TimeSlicer } from '../load/time-slicer.js'
import { clientError, problemOf } from '../messages/problem.js'
import { type ApiRequest, type ApiRoute, route } from '../routing/api-route.js'
import type { ServerDeps } from '../server-deps.js'
import { jsonOf, linesOf, PART_BYTES_MAX, restOf, scanOf, scanPart, storedSpanOf } from './scan.js'

export function scanRoute(deps: ServerDeps): ApiRoute {
  return route({
    method: 'GET',
    path: '/v1/kv',
    operationId: 'scan',
    tag: 'keys',
    audience: 'user',
    summary: 'List entries in key order, from one snapshot',
    description: `With \`Accept: ${NDJSON}\`, the answer has all entries, one per line. If it fails midway, the last line is \`{"error": …}\`.`,
    query: ScanQuery,
    answers: {
      200: {
        description: 'A page. The last one has no `cursor`.',
        schema: ScanSchema,
        streams: {
          [NDJSON]: Type.Union([EntrySchema, Type.Object({ error: ProblemSchema })], { description: 'One line.' }),
        },
      },
    },
    refusals: ['BAD_ENCODING', 'KEY_TOO_LARGE', 'SNAPSHOT_EXPIRED'],
    handle: (request, reply, memory) => scan(request, reply, memory, deps),
  })
}

const NDJSON = 'application/x-ndjson'

async function scan(
  request: ApiRequest<typeof ScanQuery>,
  reply: FastifyReply,
  memory: MemoryReservation,
  deps: ServerDeps,
): Promise<unknown> {
  const { requestGate, clock, slicer } = deps
  const query = request.query
  const state = scanOf(query)
  const timeoutMs = query.timeoutMs ?? REQUEST_TIMEOUT_MS
  const router = requestGate.admit(request.raw, [storedSpanOf(state)], 'snapshot', timeoutMs)
  const isStream = request.headers.accept?.includes(NDJSON)
  const isResumable = query.resumable ?? true
  if (!isResumable && isStream)
    throw badRequest(`resumable=false returns one page, and cannot be combined with ${NDJSON}`)
  // A stream keeps the room for one part, so it need not queue again.
  const readPart = (next: typeof state): Promise<ScanResult> => {
    const keptBytes = Math.min(memory.bytes, PART_BYTES_MAX)
    memory.release(memory.bytes - keptBytes)
    return memory.holdGrowing(clock.now() + timeoutMs, async (count) => {
      count(PART_BYTES_MAX - keptBytes)
      const part = await scanPart(router, next, clock.now() + timeoutMs, !isResumable)
      count(excessOf(part))
      return part
    })
  }
  let part = await readPart(state)
  if (isStream) {
    const lines = endWithProblem(linesOf(state, part, readPart), deps.logger)
    return reply.type(NDJSON).send(streamOf(request, lines, slicer))
  }
  const entries = [...part.entries]
  let pageBytes = bytesOf(part)
  // A further part would need the snapshot of the first.
  while (isResumable && entries.length < state.limit && pageBytes + PART_BYTES_MAX <= PAGE_BYTES_MAX) {
    const rest = restOf(state, part)
    // A page that has some entries ends early instead of waiting for memory.
    if (rest === undefined || !memory.tryHold(PART_BYTES_MAX)) break
    const next = await scanPart(router, { ...rest, limit: state.limit - entries.length }, clock.now() + timeoutMs)
    if (!memory.tryHold(excessOf(next))) break
    part = next
    pageBytes += bytesOf(part)
    for (const entry of part.entries) entries.push(entry)
  }
  memory.release(Math.max(0, memory.bytes - pageBytes - excessOf(part)))
  return sendJson(reply, jsonOf(state, { entries, more: part.more, at: part.at }, isResumable), pageBytes, slicer)
}

export function sendJson(reply: FastifyReply, json: Iterable<string>, bytes: number, slicer: TimeSlicer): FastifyReply {
  const body = bytes <= SMALL_CALL_BYTES ? Buffer.from([...json].join('')) : streamOf(reply.request, json, slicer)
  return reply.type('application/json; charset=utf-8').send(body)
}

/** Sends the chunks of an answer as fast as the client reads them. A HEAD request gets none. */
function streamOf(
  { method }: FastifyRequest,
  chunks: Iterable<string> | AsyncIterable<string>,
  slicer: TimeSlicer,
): Readable {
  async function* sliced(): AsyncGenerator<string> {
    let length = 0
    for await (const chunk of chunks) {
      yield chunk
      length += chunk.length
      if (length > SMALL_CALL_BYTES && slicer.isOver()) await slicer.next()
    }
  }
  return Readable.from(method === 'HEAD' ? [] : sliced(), { objectMode: true, highWaterMark: 1 })
}

/** Approximate size of a page in memory. */
function bytesOf({ entries }: ScanResult): number {
  let bytes = 0
  for (const { key, value } of entries) bytes += key.length + value.length + ENTRY_BYTES
  return bytes
}

/** A single value can be larger than a part, and is then also held as text. */
function excessOf({ entries }: ScanResult): number {
  return 2 * Math.max(0, (entries[0]?.value.length ?? 0) - PART_BYTES_MAX)
}

/** An estimate of the objects of an entry, so that a page of tiny entries is not free. */
export const ENTRY_BYTES = 256

/** The status is already sent, so a failure adds a last line and then aborts the response. */
async function* endWithProblem(lines: AsyncGenerator<string>, logger: Logger): AsyncGenerator<string> {
  try {
    yield* lines
  } catch (cause) {
    const error = clientError(cause, logger)
    yield `${JSON.stringify({ error: problemOf(error) })}\n`
    throw error
  }
}
