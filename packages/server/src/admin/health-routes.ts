import { StrictObject } from '@cordillera/api'
import { CordilleraError, SingleFlight } from '@cordillera/base'
import type { FastifyReply } from 'fastify'
import { Type } from 'typebox'
import { type ApiRoute, route } from '../routing/api-route.js'
import type { ServerDeps } from '../server-deps.js'
import type { ServerMetrics } from './server-metrics.js'

const ReadyQuery = StrictObject({
  ranges: Type.Optional(Type.Literal('all', { description: 'Fail unless every range has a reachable leader.' })),
})

/** Returns why this process is not ready, and notes that the balancer has checked. */
export function checkReadiness(
  { requestGate, balancers }: ServerDeps,
  balancer: string,
  needsAllRanges: boolean,
): string | undefined {
  const reason = requestGate.whyUnready(needsAllRanges)
  balancers.onCheck(balancer, reason === undefined)
  return reason
}

export function healthRoutes(deps: ServerDeps, metrics: ServerMetrics): ApiRoute[] {
  const { requestGate, machine } = deps
  // Concurrent requests share a check, because it involves every node.
  const stopCheck = new SingleFlight<string | undefined>()
  const health = {
    method: 'GET',
    tag: 'health',
    answers: { 200: { description: 'The check passed. The body is `ok`.', mediaTypes: ['text/plain'] } },
  } as const
  return [
    {
      ...health,
      path: '/livez',
      audience: 'anybody',
      operationId: 'isAlive',
      summary: 'Check that the process runs and its store has not failed',
      handle: (_, reply) => sendHealth(reply, requestGate.whyFailed()),
    },
    route({
      ...health,
      path: '/readyz',
      audience: 'anybody',
      operationId: 'isReady',
      summary: 'Check that this node can serve requests',
      query: ReadyQuery,
      handle: async ({ ip, query }, reply) => {
        const needsAll = query.ranges === 'all'
        return sendHealth(
          reply,
          machine === undefined ? checkReadiness(deps, ip, needsAll) : await machine.whyUnready(ip, needsAll),
        )
      },
    }),
    {
      ...health,
      path: '/stopz',
      audience: 'anybody',
      operationId: 'isStoppable',
      summary: 'Check that every range keeps a healthy majority without this node',
      description: 'This reserves nothing. Before you stop the node, use `POST /v1/admin/stop-permit`.',
      handle: async (_, reply) => {
        // A node that has not joined holds no replica, and may need a restart to correct its flags.
        if (requestGate.joinStatus !== undefined) return sendHealth(reply, undefined)
        const { placement } = requestGate.node()
        return sendHealth(reply, await stopCheck.run(() => placement.stopObstacle()))
      },
    },
    {
      ...health,
      method: 'POST',
      path: '/v1/admin/stop-permit',
      // The permit holds up the restarts of all other nodes, so it needs a login.
      audience: 'admin',
      operationId: 'takeStopPermit',
      summary: 'Ask for permission to stop this node',
      description: 'Passes when `/stopz` does. Other nodes are then refused until this one stops, or for a minute.',
      handle: async (_, reply) =>
        sendHealth(
          reply,
          requestGate.joinStatus === undefined ? await requestGate.node().placement.takeStopPermit() : undefined,
        ),
    },
    {
      ...health,
      path: '/metrics',
      audience: 'viewer',
      // Alerts matter most in an outage.
      acceptsOutdatedViewer: true,
      operationId: 'getMetrics',
      summary: 'Get Prometheus metrics',
      answers: { 200: { description: 'Metrics in the Prometheus text format.', mediaTypes: ['text/plain'] } },
      handle: async (_, reply) => reply.type(metrics.contentType).send(await (machine?.metrics() ?? metrics.text())),
    },
  ]
}

function sendHealth(reply: FastifyReply, detail: string | undefined): FastifyReply {
  if (detail !== undefined) throw new CordilleraError('UNAVAILABLE', { detail })
  return reply.type('text/plain; charset=utf-8').send('ok\n')
}
