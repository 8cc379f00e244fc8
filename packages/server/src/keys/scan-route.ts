import { Readable } from 'node:stream'
import { EntrySchema, ProblemSchema, ScanQuery, ScanSchema } from '@cordillera/api'
import type { Logger } from '@cordillera/base'
import type { ScanResult } from '@cordillera/ranges'
import type { FastifyReply, FastifyRequest } from 'fastify'
import { Type } from 'typebox'
import { DEFAULT_TIMEOUT_MS, PAGE_BYTES_MAX, SMALL_BYTES } from '../limits.js'
import { overloaded } from '../load/memory-budget.js'
import { Reservation } from '../load/reservation.js'
import type { TimeSlices } from '../load/time-slices.js'
import { badRequest, clientError, problemOf } from '../problem.js'
import { type ApiRequest, type ApiRoute, route } from '../routing/api-route.js'
import type { ServerDeps } from '../server-deps.js'
import { firstKeyOf, jsonOf, linesOf, PART_BYTES_MAX, restOf, scanOf, scanPart } from './scan.js'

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
    handle: (request, reply) => scan(request, reply, deps),
  })
}

const NDJSON = 'application/x-ndjson'

async function scan(request: ApiRequest<typeof ScanQuery>, reply: FastifyReply, deps: ServerDeps): Promise<unknown> {
  const { gate, clock, budget, slices } = deps
  const query = request.query
  const startMs = clock.now()
  const state = scanOf(query)
  const router = gate.admit(request.raw, firstKeyOf(state), 'bulk')
  const timeoutMs = query.timeoutMs ?? DEFAULT_TIMEOUT_MS
  const share = budget.shareOf(request.raw.socket)
  // A single value can be larger than the part that was reserved for it.
  const excess = new Reservation(budget, share)
  let excessBytes = 0
  const isStream = request.headers.accept?.includes(NDJSON)
  const isResumable = query.resumable ?? true
  if (!isResumable && isStream)
    throw badRequest(`resumable=false returns one page, and cannot be combined with ${NDJSON}`)
  const readPart = async (next: typeof state): Promise<ScanResult> => {
    const part = await scanPart(router, next, clock.now() + timeoutMs, !isResumable)
    const more = (part.entries[0]?.value.length ?? 0) - PART_BYTES_MAX
    if (more <= 0 || request.raw.socket.destroyed) return part
    if (excessBytes === 0) reply.raw.once('close', () => excess.release())
    // The value is also held as text. A stream holds only its latest part.
    excessBytes = 2 * more + (isStream ? 0 : excessBytes)
    if (!excess.tryGrowTo(excessBytes)) throw overloaded()
    return part
  }
  let [reserved, answerBytes] = [PART_BYTES_MAX, 0]
  await budget.reserve(reserved, startMs + timeoutMs, share)
  try {
    let part = await readPart(state)
    if (isStream) {
      // The stream buffers one part at a time.
      answerBytes = PART_BYTES_MAX
      const lines = endWithProblem(linesOf(state, part, readPart), deps.logger)
      return reply.type(NDJSON).send(streamOf(request, lines, slices))
    }
    const entries = [...part.entries]
    answerBytes = bytesOf(part)
    for (
      // A further part would need the snapshot of the first.
      let rest = isResumable ? restOf(state, part) : undefined;
      rest !== undefined && entries.length < state.limit && answerBytes + PART_BYTES_MAX <= PAGE_BYTES_MAX;
      rest = restOf(rest, part)
    ) {
      if (!budget.tryReserve(PART_BYTES_MAX, share)) break
      reserved += PART_BYTES_MAX
      part = await readPart({ ...rest, limit: state.limit - entries.length })
      for (const entry of part.entries) entries.push(entry)
      answerBytes += bytesOf(part)
    }
    const json = jsonOf(state, { entries, more: part.more, at: part.at }, isResumable)
    reply.type('application/json; charset=utf-8')
    return answerBytes <= SMALL_BYTES ? [...json].join('') : reply.send(streamOf(request, json, slices))
  } finally {
    budget.release(reserved, share, reply.raw, answerBytes)
  }
}

/** Sends the pieces of an answer as fast as the client reads them. A HEAD request gets none. */
export function streamOf(
  { method }: FastifyRequest,
  pieces: Iterable<string> | AsyncIterable<string>,
  slices: TimeSlices,
): Readable {
  async function* sliced(): AsyncGenerator<string> {
    for await (const piece of pieces) {
      yield piece
      if (slices.isOver()) await slices.next()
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
