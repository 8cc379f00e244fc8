import { Buffer } from 'node:buffer'
import {
  CursorSchema,
  HashedSchema,
  HistoryQuery,
  MetricHistorySchema,
  MetricsQuery,
  StrictObject,
} from '@cordillera/api'
import { hasCode, refuseSeconds, unavailable } from '@cordillera/base'
import { keyspaceSpan, spanContains } from '@cordillera/ranges'
import { type Static, Type } from 'typebox'
import { invalidCursor } from '../keys/cursor.js'
import { namedKeyspace } from '../keys/keyspace-parameter.js'
import type { RequestGate } from '../request-gate.js'
import { type ApiRoute, idOf, route } from '../routing/api-route.js'
import type { ServedAdmin } from '../served-node.js'
import type { ServerDeps } from '../server-deps.js'

const JSON_TYPE = 'application/json'
/** Keyspace names are ASCII, so no key reaches this end. */
const ALL_KEYS = { start: '', end: '\xff' }

const ProfileQuery = StrictObject({
  durationMs: Type.Optional(Type.Integer({ minimum: 1, maximum: 60_000, description: 'By default 10,000.' })),
})
const CompactQuery = StrictObject({
  keyspace: Type.Optional(Type.String({ description: 'Only this keyspace; by default all.' })),
  hashed: Type.Optional(HashedSchema),
  cursor: Type.Optional(CursorSchema),
})
const CompactedSchema = Type.Object({ cursor: Type.Optional(CursorSchema) })

/** The routes behind `debug bundle`, charts and `compact`. None of them needs a quorum. */
export function maintenanceRoutes({ requestGate, history }: ServerDeps): ApiRoute[] {
  return [
    route({
      method: 'GET',
      path: '/v1/admin/history',
      audience: 'admin',
      operationId: 'getHistory',
      unstable: true,
      tag: 'nodes',
      summary: 'Get the last 2,000 log events and six hours of metrics of a node',
      description: 'Events may contain keys. Each row of `metrics.samples` has the values of `metrics.names`.',
      query: HistoryQuery,
      answers: { 200: { description: '`events` and `metrics`, oldest first.', mediaTypes: [JSON_TYPE] } },
      refusals: ['NOT_FOUND'],
      handle: async (request, reply) => {
        const { node } = request.query
        const text =
          node === undefined
            ? history()
            : await askNode(requestGate, node, ({ health }) => health.diagnostics.history(node))
        return reply.type(JSON_TYPE).send(text)
      },
    }),
    route({
      method: 'GET',
      path: '/v1/admin/metrics',
      audience: 'viewer',
      operationId: 'getMetricHistory',
      unstable: true,
      tag: 'nodes',
      summary: 'Get some metrics of a node over time',
      description: 'A node keeps a sample for every ten seconds, for six hours or until it restarts.',
      query: MetricsQuery,
      answers: { 200: { description: 'The series.', schema: MetricHistorySchema } },
      refusals: ['NOT_FOUND'],
      handle: async ({ query: { node, names, sinceMs = 0 } }, reply) => {
        refuseSeconds('sinceMs', sinceMs)
        const read = ({ health }: ServedAdmin) => health.diagnostics.metrics(node, names?.split(',') ?? null, sinceMs)
        return reply
          .type(JSON_TYPE)
          .send(await (node === undefined ? read(requestGate.node()) : askNode(requestGate, node, read)))
      },
    }),
    route({
      method: 'POST',
      path: '/v1/admin/nodes/{nodeId}/profile',
      audience: 'admin',
      operationId: 'profileNode',
      unstable: true,
      tag: 'nodes',
      summary: 'Record a CPU profile of a node',
      query: ProfileQuery,
      answers: { 200: { description: 'A `.cpuprofile` for Chrome DevTools.', mediaTypes: [JSON_TYPE] } },
      refusals: ['NOT_FOUND', 'CONFLICT'],
      handle: async (request, reply) => {
        const { durationMs = 10_000 } = request.query
        const node = idOf(request)
        const text = await askNode(requestGate, node, ({ health }) => health.diagnostics.profile(node, durationMs))
        return reply.type(JSON_TYPE).send(text)
      },
    }),
    route({
      method: 'POST',
      path: '/v1/admin/nodes/{nodeId}/compact',
      audience: 'admin',
      operationId: 'compactNode',
      tag: 'nodes',
      summary: 'Free the disk space of deleted and overwritten values, one step per request',
      query: CompactQuery,
      answers: { 200: { description: 'Repeat the request while it returns a `cursor`.', schema: CompactedSchema } },
      refusals: ['NOT_FOUND', 'DISK_FULL'],
      handle: async (request) => {
        const [node, query] = [idOf(request), request.query]
        const next = await askNode(requestGate, node, ({ operations }) =>
          operations.spans.compactStep(node, spanToCompact(query), query.cursor === undefined),
        )
        return next === null ? {} : { cursor: Buffer.from(next, 'latin1').toString('base64url') }
      },
    }),
  ]
}

/** These calls change no data, so a client may repeat one that the target has not answered. */
async function askNode<T>(
  requestGate: RequestGate,
  target: number,
  ask: (gateway: ServedAdmin) => Promise<T>,
): Promise<T> {
  const gateway = requestGate.node()
  await gateway.health.requireNode(target)
  return ask(gateway).catch((error) => {
    throw hasCode(error, 'OUTCOME_UNKNOWN')
      ? unavailable(`node ${target} did not answer: ${error.message}`, error)
      : error
  })
}

function spanToCompact({ cursor, ...choice }: Static<typeof CompactQuery>) {
  const chosen = namedKeyspace(choice)
  const span = chosen === undefined ? ALL_KEYS : keyspaceSpan(chosen.keyspace, chosen.hashed)
  if (cursor === undefined) return span
  const bytes = Buffer.from(cursor, 'base64url')
  const start = bytes.toString('latin1')
  if (bytes.toString('base64url') !== cursor || !spanContains(span, start)) throw invalidCursor()
  return { start, end: span.end }
}
