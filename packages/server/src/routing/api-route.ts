import { finished } from 'node:stream'
import { StrictObject } from '@cordillera/api'
import {
  badRequest,
  CordilleraError,
  type ErrorCode,
  type MemoryReservation,
  REQUEST_TIMEOUT_MS,
} from '@cordillera/base'
import { withoutTokens } from '@cordillera/ranges'
import type { FastifyInstance, FastifyReply, FastifyRequest } from 'fastify'
import { type Static, type TObject, type TSchema, Type } from 'typebox'
import type { Audience } from '../access/login-cache.js'
import { COMMAND_BODY_BYTES_MAX } from '../limits.js'
import { refuseConditions, refuseTrailers } from '../messages/conditions.js'
import { problemOf, sendProblem } from '../messages/problem.js'
import { parseQuery, splitTarget } from '../messages/query.js'
import { type BodyLimit, hasBody, isBodyEmpty, readBody } from '../messages/request-body.js'
import { closingWith } from '../messages/response.js'
import type { ServerDeps } from '../server-deps.js'
import { checkedBody, parseJsonBody, type RouteBody, refusalOfParameter } from './json-body.js'

/** One method of one path. Routing, validation and the OpenAPI document all derive from it. */
export interface ApiRoute<Query extends TObject = TObject, Body extends TObject = TObject> {
  readonly method: 'GET' | 'POST' | 'PUT' | 'DELETE'
  /** In OpenAPI syntax. It can have one numeric parameter, which {@link idOf} returns. */
  readonly path: string
  readonly operationId: string
  /** Any release may change or remove the route, because it only serves the console or diagnosis. */
  readonly unstable?: true
  readonly tag: 'keys' | 'locks' | 'cluster' | 'nodes' | 'ranges' | 'operators' | 'settings' | 'access' | 'health'
  /** The allowed callers, if clients must log in. Access to keys also needs a grant. */
  readonly audience: Audience
  /** Also serves the viewers of an outdated list of users. The answer must hold no keys. */
  readonly acceptsOutdatedViewer?: boolean
  readonly summary: string
  readonly description?: string
  /** By default, all query parameters are refused. */
  readonly query?: Query
  /** By default, the body must be empty or `{}`. */
  readonly body?: RouteBody<Body>
  /** `handle` reads and checks the body itself. */
  readonly readsBody?: true
  /** Describes an optional body that is not JSON. */
  readonly rawBody?: string
  readonly takesIdempotencyKey?: true
  readonly answers: Readonly<Record<number, ApiAnswer>>
  /** Error codes in addition to those that every route can return. */
  readonly refusals?: readonly ErrorCode[]
  /** Called after the query and the body were validated. `memory` lasts until the answer is sent. */
  handle(request: ApiRequest<Query, Body>, reply: FastifyReply, memory: MemoryReservation): unknown
}

export type ApiRequest<Query extends TObject = TObject, Body extends TObject = TObject> = Omit<
  FastifyRequest,
  'query' | 'body'
> & {
  readonly query: Static<Query>
  readonly body: Static<Body>
}

/** Gives `handle` the types of the route's schemas. */
export function route<Query extends TObject, Body extends TObject>(declared: ApiRoute<Query, Body>): ApiRoute {
  // A list of routes cannot keep the types of each. `addRoute` validates before it calls `handle`.
  return declared as unknown as ApiRoute
}

export interface ApiAnswer {
  readonly description: string
  /** Serializes the JSON body. */
  readonly schema?: TSchema
  /** Media types that have no schema. */
  readonly mediaTypes?: readonly string[]
  /** The schema of one item, for each media type that streams its answer. */
  readonly streams?: Readonly<Record<string, TSchema>>
  /** Descriptions by header name. */
  readonly headers?: Readonly<Record<string, string>>
}

const PARAMETER = /\{\w+\}/
const ID = ':id(^\\d{1,16}$)'

export function addRoutes(app: FastifyInstance, routes: readonly ApiRoute[], deps: ServerDeps): void {
  app.removeAllContentTypeParsers()
  // Bodies are JSON regardless of Content-Type, because `curl -d` labels them as forms.
  app.addContentTypeParser('*', (_, __, done) => done(null))
  for (const route of routes) addRoute(app, route, deps)
  app.addHook('onRequest', async (request, reply) => {
    if (!request.is404) return
    deps.logins?.authorize(request.raw, 'user')
    const methods = allowedMethods(routes, splitTarget(request.raw.url ?? '').path)
    const next = request.url.startsWith('/v3')
      ? 'the etcd API has its own port, from start --etcd'
      : 'see /v1/openapi.json'
    if (methods === '') throw new CordilleraError('NOT_FOUND', { detail: `unknown path; ${next}` })
    const error = new CordilleraError('METHOD_NOT_ALLOWED', { detail: `the method must be one of ${methods}` })
    sendProblem(reply.hijack().raw, problemOf(error), ['Allow', methods])
  })
}

function addRoute(app: FastifyInstance, route: ApiRoute, { clock, memoryOf, logins }: ServerDeps): void {
  const { method, path, audience, query = Empty, body } = route
  const operation = `${method} ${path}`
  const response = Object.fromEntries(
    Object.entries(route.answers).flatMap(([status, { schema }]) => (schema === undefined ? [] : [[status, schema]])),
  )
  const serve = async (request: FastifyRequest, reply: FastifyReply, memory: MemoryReservation): Promise<unknown> => {
    refuseConditions(request.headers, method === 'GET', route.takesIdempotencyKey === true)
    if (method === 'GET' && hasBody(request.raw)) {
      if (!(await isBodyEmpty(request.raw))) throw badRequest('a GET request takes no body; use query parameters')
      refuseTrailers(request.raw)
    }
    if (method !== 'GET' && !route.readsBody) {
      const bytes = await readBody(request.raw, memory, BODY_LIMIT, clock.now() + REQUEST_TIMEOUT_MS)
      refuseTrailers(request.raw)
      request.body = checkedBody(body ?? NO_BODY, parseJsonBody(bytes))
    }
    if (logins !== undefined && audience === 'admin') {
      // The caller may have lost the role while the body was on its way.
      logins.authorize(request.raw, audience, operation)
      // An administrator may have pasted a token in place of its id.
      const command = withoutTokens(`${method} ${request.url} ${JSON.stringify(request.body) ?? ''}`.trim())
      logins.of(request.raw).audit('admin-command', { command })
    }
    return route.handle(request as ApiRequest, reply, memory)
  }
  app.route({
    method,
    url: path.replace(PARAMETER, ID),
    schema: { querystring: query, ...(PARAMETER.test(path) ? { params: IdParams } : {}), response },
    schemaErrorFormatter: ([error]) => refusalOfParameter(query, error),
    onRequest: async (request) => {
      const isExempt = route.acceptsOutdatedViewer && logins?.of(request.raw).isOutdatedViewer
      if (!isExempt) logins?.authorize(request.raw, audience, operation)
      request.query = parseQuery(splitTarget(request.raw.url ?? '').query)
    },
    handler: (request, reply) => {
      const memory = memoryOf(request.raw.socket, audience === 'user' ? 'http' : 'admin')
      reply.raw.once('close', () => memory.cancelWaits())
      // A route that returns `reply` waits for it. Fastify's own `then` never settles once the client
      // has left, so the route would keep its memory for good.
      // biome-ignore lint/suspicious/noThenProperty: a reply is a thenable already
      reply.then = (fulfilled) => (reply.sent ? fulfilled() : void finished(reply.raw, () => fulfilled()))
      // Work goes on if its client leaves, so it keeps its memory.
      return serve(request, reply, memory).finally(() => closingWith(reply.raw, memory))
    },
  })
}

const BODY_LIMIT: BodyLimit = { bytesMax: COMMAND_BODY_BYTES_MAX, code: 'BAD_REQUEST' }
const IdParams = Type.Object({ id: Type.Integer({ minimum: 1, maximum: Number.MAX_SAFE_INTEGER }) })
const Empty = StrictObject({})
const NO_BODY: RouteBody = { schema: Empty, examples: {} }

function allowedMethods(routes: readonly ApiRoute[], path: string): string {
  const id = /\/(\d{1,16})(?:\/|$)/.exec(path)?.[1] ?? '0'
  return routes
    .filter((route) => route.path.replace(PARAMETER, id) === path)
    .map(({ method }) => (method === 'GET' ? 'GET, HEAD' : method))
    .join(', ')
}

export function idOf(request: Pick<FastifyRequest, 'params'>): number {
  return (request.params as Static<typeof IdParams>).id
}
