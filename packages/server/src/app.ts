import type { Server } from 'node:http'
import {
  badRequest,
  type CordilleraError,
  type Logger,
  outOfMemory,
  type RequestOperation,
  SMALL_CALL_BYTES,
} from '@cordillera/base'
import fastify, { type FastifyError, type FastifyInstance, type FastifyReply, type FastifyRequest } from 'fastify'
import { accessRoutes } from './admin/access-routes.js'
import { clusterRoutes } from './admin/cluster-routes.js'
import { doctorRoute } from './admin/doctor-route.js'
import { healthRoutes } from './admin/health-routes.js'
import { maintenanceRoutes } from './admin/maintenance-routes.js'
import { operatorRoutes } from './admin/operator-routes.js'
import { overviewRoutes } from './admin/overview-routes.js'
import { rebalanceRoutes } from './admin/rebalance-routes.js'
import type { ServerMetrics } from './admin/server-metrics.js'
import { settingsRoutes } from './admin/settings-routes.js'
import { upgradeRoutes } from './admin/upgrade-routes.js'
import { answerUnparsable } from './connections/request-head.js'
import { batchRoute } from './keys/batch-route.js'
import { countRoute } from './keys/count-route.js'
import { getManyRoute } from './keys/get-many-route.js'
import { keyspaceRoutes } from './keys/keyspace-routes.js'
import { scanRoute } from './keys/scan-route.js'
import { lockRoutes } from './locks/lock-routes.js'
import { badEncoding } from './messages/key-codec.js'
import { clientError, problemOf, sendProblem } from './messages/problem.js'
import { closingWith, NO_STORE } from './messages/response.js'
import { openApiDocument } from './openapi.js'
import { type ApiRoute, addRoutes } from './routing/api-route.js'
import type { ServerDeps } from './server-deps.js'
import { watchRoute } from './watch/watch-route.js'

/** The routes that count as requests for keys. */
const OPERATIONS: Readonly<Record<string, RequestOperation>> = {
  '/v1/batch': 'write',
  '/v1/count': 'scan',
  '/v1/get-many': 'read',
  '/v1/kv': 'scan',
}

/** Creates the fastify app, which serves everything except single keys. */
export function createApp(server: Server, { logger, meter, memoryOf }: ServerDeps): FastifyInstance {
  const count = (request: FastifyRequest, reply: FastifyReply, status = reply.statusCode): void => {
    const operation = OPERATIONS[request.routeOptions.url ?? '']
    if (operation !== undefined) meter.record('http', operation, status, reply.elapsedTime)
  }
  const onError = (error: FastifyError, request: FastifyRequest, reply: FastifyReply): void => {
    const problem = problemOf(translateError(error, logger))
    // In an outage, clients hang up before the error comes. `onResponse` does not run then.
    if (reply.raw.destroyed) count(request, reply, problem.status)
    sendProblem(reply.hijack().raw, problem)
  }
  const app = fastify({
    serverFactory: () => server,
    clientErrorHandler: answerUnparsable,
    frameworkErrors: onError,
    ajv: { customOptions: { removeAdditional: false, coerceTypes: true, useDefaults: false, allErrors: false } },
  })
  app.setErrorHandler(onError)
  app.addHook('onSend', async (request, reply, payload) => {
    // Answers with keys are buffers or streams, and their routes count them.
    if (typeof payload === 'string' && payload.length > SMALL_CALL_BYTES) {
      if (!closingWith(reply.raw, memoryOf(request.raw.socket, 'admin')).tryHold(payload.length)) throw outOfMemory()
    }
    reply.header('X-Content-Type-Options', 'nosniff').header('Cache-Control', NO_STORE)
    return payload
  })
  app.addHook('onResponse', async (request, reply) => count(request, reply))
  return app
}

function translateError(error: FastifyError, logger: Logger): CordilleraError {
  const { code, message, statusCode = 500 } = error
  if (code === 'FST_ERR_BAD_URL') return badEncoding('the path has invalid percent-encoding')
  if (code === 'FST_ERR_CTP_INVALID_MEDIA_TYPE')
    return badRequest('invalid Content-Type; omit it or use application/json')
  return statusCode >= 400 && statusCode < 500 ? badRequest(message) : clientError(error, logger)
}

export function addApiRoutes(app: FastifyInstance, deps: ServerDeps, metrics: ServerMetrics): void {
  const routes = [
    scanRoute(deps),
    countRoute(deps),
    getManyRoute(deps),
    batchRoute(deps),
    ...keyspaceRoutes(deps),
    watchRoute(deps),
    ...lockRoutes(deps),
    doctorRoute(deps),
    ...clusterRoutes(deps.requestGate),
    ...overviewRoutes(deps),
    ...operatorRoutes(deps),
    ...maintenanceRoutes(deps),
    ...rebalanceRoutes(deps),
    ...settingsRoutes(deps.requestGate),
    ...upgradeRoutes(deps.requestGate),
    ...accessRoutes(deps),
    ...healthRoutes(deps, metrics),
  ]
  addRoutes(app, [...routes, documentRoute(routes)], deps)
}

function documentRoute(others: readonly ApiRoute[]): ApiRoute {
  let document: string | undefined
  const route: ApiRoute = {
    method: 'GET',
    path: '/v1/openapi.json',
    operationId: 'getOpenApi',
    tag: 'cluster',
    audience: 'user',
    summary: 'Get this document',
    answers: { 200: { description: 'OpenAPI 3.1.', mediaTypes: ['application/json'] } },
    handle: (_, reply) => {
      document ??= JSON.stringify(openApiDocument([...others, route]))
      return reply.type('application/json; charset=utf-8').send(document)
    },
  }
  return route
}
