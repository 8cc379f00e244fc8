import { CordilleraError } from '@cordillera/base'
import type { FastifyReply } from 'fastify'
import type { Gate } from '../gate.js'
import type { ServerMetrics } from '../metrics/server-metrics.js'
import type { ApiRoute } from '../routing/api-route.js'

export function healthRoutes(gate: Gate, metrics: ServerMetrics): ApiRoute[] {
  const health = {
    method: 'GET',
    tag: 'health',
    answers: { 200: { description: 'The check passed. The body is `ok`.', mediaTypes: ['text/plain'] } },
  } as const
  return [
    {
      ...health,
      path: '/livez',
      operationId: 'isAlive',
      summary: 'Check that the process runs and its store has not failed',
      handle: (_, reply) => sendHealth(reply, gate.whyFailed()),
    },
    {
      ...health,
      path: '/readyz',
      operationId: 'isReady',
      summary: 'Check that this node can serve requests',
      handle: (_, reply) => sendHealth(reply, gate.whyUnready()),
    },
    {
      ...health,
      path: '/metrics',
      operationId: 'getMetrics',
      summary: 'Get Prometheus metrics',
      answers: { 200: { description: 'Metrics in the Prometheus text format.', mediaTypes: ['text/plain'] } },
      handle: async (_, reply) => reply.type(metrics.contentType).send(await metrics.text()),
    },
  ]
}

function sendHealth(reply: FastifyReply, detail: string | undefined): FastifyReply {
  if (detail !== undefined) throw new CordilleraError('UNAVAILABLE', { detail })
  return reply.type('text/plain; charset=utf-8').send('ok\n')
}
