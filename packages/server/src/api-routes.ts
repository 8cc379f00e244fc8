import type { Clock, Logger } from '@cordillera/base'
import type { FastifyInstance } from 'fastify'
import { type ApiRoute, addRoutes, type Resource } from './api-route.js'
import { batchRoute } from './batch-route.js'
import { clusterRoutes } from './cluster-routes.js'
import type { Gate } from './gate.js'
import { healthRoutes } from './health-routes.js'
import type { HeldBytes } from './held-bytes.js'
import type { ServerMetrics } from './metrics.js'
import { openApiDocument } from './openapi.js'
import { operatorRoutes } from './operator-routes.js'
import { RequestBodies } from './request-body.js'
import { scanRoute } from './scan-route.js'
import { settingsRoutes } from './settings-routes.js'
import { WorkTurns } from './work-turns.js'

/** All routes except those of single keys. */
export interface ApiPorts {
  readonly gate: Gate
  readonly clock: Clock
  readonly metrics: ServerMetrics
  readonly logger: Logger
  readonly held: HeldBytes
}

/** Adds the routes and returns what exists. */
export function addApiRoutes(app: FastifyInstance, ports: ApiPorts): Resource[] {
  const { gate, metrics, clock, held } = ports
  const turns = new WorkTurns(clock)
  const bodies = new RequestBodies(held)
  const routes = [
    scanRoute({ ...ports, turns }),
    batchRoute({ ...ports, bodies, turns }),
    ...clusterRoutes(gate),
    ...operatorRoutes(ports),
    ...settingsRoutes(gate),
    ...healthRoutes(gate, metrics),
  ]
  return addRoutes(app, [...routes, documentRoute(routes)], bodies)
}

function documentRoute(others: readonly ApiRoute[]): ApiRoute {
  let document: string | undefined
  const route: ApiRoute = {
    method: 'GET',
    path: '/v1/openapi.json',
    operationId: 'getOpenApi',
    tag: 'cluster',
    summary: 'This document',
    answers: { 200: { description: 'OpenAPI 3.1.', mediaTypes: ['application/json'] } },
    refusals: [],
    handle: (_, reply) => {
      document ??= JSON.stringify(openApiDocument([...others, route]))
      return reply.type('application/json; charset=utf-8').send(document)
    },
  }
  return route
}
