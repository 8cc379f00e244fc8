import { Readable } from 'node:stream'
import type { Clock, Logger } from '@cordillera/base'
import type { ScanResult } from '@cordillera/ranges'
import type { FastifyReply, FastifyRequest } from 'fastify'
import { ScanQuery, ScanSchema } from './admin-schemas.js'
import type { ApiRoute } from './api-route.js'
import type { Gate } from './gate.js'
import { type HeldBytes, SMALL_BYTES } from './held-bytes.js'
import { DEFAULT_TIMEOUT_MS } from './kv-handler.js'
import { clientError, problemOf } from './problem.js'
import { jsonOf, linesOf, PART_BYTES_MAX, restOf, scanOf, scanPart } from './scan.js'
import type { WorkTurns } from './work-turns.js'

export interface ScanPorts {
  readonly gate: Gate
  readonly clock: Clock
  readonly logger: Logger
  readonly held: HeldBytes
  readonly turns: WorkTurns
}

/** Entries in key order: a page of JSON, or all of them as lines. */
export function scanRoute(ports: ScanPorts): ApiRoute {
  return {
    method: 'GET',
    path: '/v1/kv',
    operationId: 'scan',
    tag: 'keys',
    summary: 'List entries in key order, from one snapshot',
    description: `With \`Accept: ${NDJSON}\`, the answer has all entries, one per line. If it fails half-way, the last line is \`{"error": …}\`.`,
    query: ScanQuery,
    answers: {
      200: { description: 'A page. The last one has no `cursor`.', schema: ScanSchema, mediaTypes: [NDJSON] },
    },
    refusals: ['BAD_ENCODING', 'KEY_TOO_LARGE', 'SNAPSHOT_EXPIRED', 'OVERLOADED'],
    handle: (request, reply) => scan(request, reply, ports),
  }
}

const NDJSON = 'application/x-ndjson'

async function scan(request: FastifyRequest, reply: FastifyReply, ports: ScanPorts): Promise<unknown> {
  const { gate, clock, held, turns } = ports
  const query = request.query as ScanQuery
  const startMs = clock.now()
  const { router } = gate.nodeForData(startMs)
  const state = scanOf(query)
  const timeoutMs = query.timeoutMs ?? DEFAULT_TIMEOUT_MS
  const readPart = (next: typeof state) => scanPart(router, next, clock.now() + timeoutMs)
  let [reserved, answerBytes] = [PART_BYTES_MAX, 0]
  await held.reserve(reserved, startMs + timeoutMs)
  try {
    let part = await readPart(state)
    if (request.headers.accept?.includes(NDJSON)) {
      // The stream buffers one part at a time.
      answerBytes = PART_BYTES_MAX
      const lines = endWithProblem(linesOf(state, part, readPart), ports.logger)
      return reply.type(NDJSON).send(streamOf(request, lines, turns))
    }
    const entries = [...part.entries]
    answerBytes = bytesOf(part)
    for (
      let rest = restOf(state, part);
      rest !== undefined && entries.length < state.limit && answerBytes + PART_BYTES_MAX <= PAGE_BYTES_MAX;
      rest = restOf(rest, part)
    ) {
      if (!held.tryReserve(PART_BYTES_MAX)) break
      reserved += PART_BYTES_MAX
      part = await readPart({ ...rest, limit: state.limit - entries.length })
      for (const entry of part.entries) entries.push(entry)
      answerBytes += bytesOf(part)
    }
    const json = jsonOf(state, { entries, more: part.more, at: part.at })
    const start = json.next().value as string
    reply.type('application/json; charset=utf-8')
    return answerBytes <= SMALL_BYTES
      ? start + [...json].join('')
      : reply.send(streamOf(request, after(start, json), turns))
  } finally {
    held.release(reserved, reply.raw, answerBytes)
  }
}

/** Entries of one page, with {@link ENTRY_BYTES} for each. */
const PAGE_BYTES_MAX = 8 << 20

/** Sends the pieces of an answer as fast as the client reads them. A HEAD request gets none. */
function streamOf(
  { method }: FastifyRequest,
  pieces: Iterable<string> | AsyncIterable<string>,
  turns: WorkTurns,
): Readable {
  async function* inTurns(): AsyncGenerator<string> {
    for await (const piece of pieces) {
      yield piece
      if (turns.isOver()) await turns.next()
    }
  }
  return Readable.from(method === 'HEAD' ? [] : inTurns(), { objectMode: true, highWaterMark: 1 })
}

function* after(first: string, rest: Iterable<string>): Generator<string> {
  yield first
  yield* rest
}

/** Approximate size of a page in memory. */
function bytesOf({ entries }: ScanResult): number {
  let bytes = 0
  for (const { key, value } of entries) bytes += key.length + value.length + ENTRY_BYTES
  return bytes
}

const ENTRY_BYTES = 256

/** The status has gone out long ago: a failure is told in a last line, and by a body that does not end properly. */
async function* endWithProblem(lines: AsyncGenerator<string>, logger: Logger): AsyncGenerator<string> {
  try {
    yield* lines
  } catch (cause) {
    const error = clientError(cause, logger)
    yield `${JSON.stringify({ error: problemOf(error) })}\n`
    throw error
  }
}
