import { ClusterSettingsSchema, NodeSchema, OperatorSchema, ProblemSchema, RangeSchema } from '@cordillera/api'
import { type ErrorCode, errorKinds } from '@cordillera/base'
import type { TSchema } from 'typebox'
import { kvPathItem, LOGIN_ERRORS } from './keys/kv-openapi.js'
import { PROBLEM_TYPE } from './messages/problem.js'
import type { ApiAnswer, ApiRoute } from './routing/api-route.js'
import { needsBody, type RouteBody } from './routing/json-body.js'

export function openApiDocument(routes: readonly ApiRoute[]): object {
  const paths: Record<string, Record<string, object>> = {}
  for (const route of routes) {
    paths[route.path] = { ...paths[route.path], [route.method.toLowerCase()]: operationOf(route) }
  }
  return withReferences({
    openapi: '3.1.0',
    info: {
      title: 'Cordillera',
      version: '1',
      summary: 'A sharded multi-Raft key-value storage engine',
      description:
        'Any node answers any request. Errors are `application/problem+json` with a `code`. Every GET route also supports HEAD. The `Host` header must be an IP address, a name without a dot, or a name given with `--http-host`. Requests from web pages of other sites are refused. Later releases stay compatible with every route that is not marked `x-unstable`, although the series of `/metrics` may change.',
      license: { name: 'MIT', identifier: 'MIT' },
    },
    servers: [{ url: '/', description: 'The node that this document came from.' }],
    tags: Object.entries(TAGS).map(([name, description]) => ({ name, description })),
    paths: { ...paths, '/v1/kv/{key}': kvPathItem(refusalsOf) },
    security: securityOf('user'),
    components: {},
  })
}

const TAGS: Readonly<Record<ApiRoute['tag'], string>> = {
  keys: 'Keys, scans and batches.',
  locks: 'Locks and elections.',
  cluster: 'The cluster as a whole.',
  nodes: 'Processes, each with its own disk.',
  ranges: 'Contiguous spans of keys. Each is a Raft group.',
  operators: 'Running and finished changes of placement.',
  settings: 'Cluster-wide settings.',
  access: 'Users, tokens and roles.',
  health: 'Health checks and metrics.',
}

const COMPONENTS: Readonly<Record<string, TSchema>> = {
  ClusterSettings: ClusterSettingsSchema,
  Node: NodeSchema,
  Operator: OperatorSchema,
  Problem: ProblemSchema,
  Range: RangeSchema,
}

const COMMON_ERRORS = ['BAD_REQUEST', 'INTERNAL', 'OVERLOADED', 'UNAVAILABLE'] as const satisfies readonly ErrorCode[]

const UNSTABLE_NOTE = '**Unstable:** any release may change or remove this route.'

function operationOf(route: ApiRoute): object {
  const { operationId, unstable, tag, audience, summary, description, body, rawBody, refusals = [] } = route
  const answers = Object.entries(route.answers).map(([status, answer]) => [status, answerOf(answer)] as const)
  return {
    operationId,
    tags: [tag],
    summary,
    description: unstable ? `${UNSTABLE_NOTE} ${description ?? ''}`.trim() : description,
    'x-unstable': unstable,
    security: securityOf(audience),
    parameters: parametersOf(route),
    requestBody: body ? requestBodyOf(body) : rawBody && { description: rawBody, content: { '*/*': {} } },
    responses: merged(
      refusalsOf(audience === 'anybody' ? refusals : [...LOGIN_ERRORS, ...refusals]),
      Object.fromEntries(answers),
    ),
  }
}

const SECURITY_SCHEMES = {
  token: { type: 'http', scheme: 'bearer', description: 'From `cordillera user token`. Not needed without TLS.' },
  password: { type: 'http', scheme: 'basic', description: 'The token as the password, with any user name.' },
  certificate: { type: 'mutualTLS', description: 'An `admin` certificate. A token overrides it.' },
}

function securityOf(audience: ApiRoute['audience']): object[] {
  if (audience === 'anybody') return []
  return Object.keys(SECURITY_SCHEMES).map((scheme) => ({ [scheme]: audience === 'user' ? [] : [audience] }))
}

function parametersOf({ path, query }: ApiRoute): object[] {
  const inPath = Array.from(path.matchAll(/\{(\w+)\}/g), ([, name]) => ({
    name,
    in: 'path',
    required: true,
    schema: { type: 'integer', minimum: 1 },
  }))
  const required: readonly string[] = query?.required ?? []
  const inQuery = Object.entries(query?.properties ?? {}).map(([name, schema]) => {
    const { description, ...rest } = plain(schema) as { description?: string }
    return { name, in: 'query', required: required.includes(name), ...(description && { description }), schema: rest }
  })
  return [...inPath, ...inQuery]
}

function requestBodyOf(body: RouteBody): object {
  const { schema, examples } = body
  const values = Object.entries(examples).map(([name, value]) => [name.replaceAll(' ', '-'), { value }])
  return {
    required: needsBody(body),
    content: { 'application/json': { schema, ...(values.length > 0 && { examples: Object.fromEntries(values) }) } },
  }
}

function answerOf({ description, schema, mediaTypes = [], streams = {}, headers = {} }: ApiAnswer): DocumentedAnswer {
  const content: Record<string, object> = {}
  if (schema !== undefined) content['application/json'] = { schema }
  for (const type of mediaTypes) content[type] = type === PROBLEM_TYPE ? { schema: ProblemSchema } : {}
  for (const [type, item] of Object.entries(streams)) content[type] = { schema: item }
  const fields = Object.entries(headers).map(([name, text]) => [
    name,
    { description: text, schema: { type: 'string' } },
  ])
  return { description, content, ...(fields.length > 0 && { headers: Object.fromEntries(fields) }) }
}

interface DocumentedAnswer {
  readonly description: string
  readonly content?: Readonly<Record<string, object>>
  readonly headers?: object
}

/** Groups error codes by status. */
function refusalsOf(codes: readonly ErrorCode[]): Record<string, DocumentedAnswer> {
  const answers: Record<string, DocumentedAnswer> = {}
  for (const code of new Set([...COMMON_ERRORS, ...codes])) {
    const { status, title, retry } = errorKinds[code]
    const sentence = `\`${code}\`: ${title}${retry === 'never' ? '' : ` (retry: ${retry})`}.`
    const known = answers[status]?.description
    answers[status] = {
      description: known === undefined ? sentence : `${known} ${sentence}`,
      content: { [PROBLEM_TYPE]: { schema: ProblemSchema } },
    }
  }
  return answers
}

/** Joins the descriptions if a status occurs in both arguments. */
function merged(
  refusals: Readonly<Record<string, DocumentedAnswer>>,
  answers: Readonly<Record<string, DocumentedAnswer>>,
): Record<string, DocumentedAnswer> {
  const all: Record<string, DocumentedAnswer> = { ...refusals }
  for (const [status, answer] of Object.entries(answers)) {
    const refusal = refusals[status]?.description
    all[status] = refusal === undefined ? answer : { ...answer, description: `${refusal} ${answer.description}` }
  }
  return all
}

/** Without a format, generators of clients choose 32 bits, but versions and sizes need more. */
function withFormat(value: { type?: unknown } | null | undefined): unknown {
  if (value?.type === 'integer') return { ...value, format: 'int64' }
  return value?.type === 'number' ? { ...value, format: 'double' } : value
}

function plain(value: object): unknown {
  return JSON.parse(JSON.stringify(value))
}

/**
 * Replaces each occurrence of a component's schema with a `$ref`. This runs on a serving node's
 * event loop, so it must not expand the hundreds of `Problem` schemas first.
 */
function withReferences(document: object): object {
  const components = Object.entries(COMPONENTS)
  const byIdentity = new Map<unknown, string>(components.map(([name, schema]) => [schema, name]))
  const byText = new Map(components.map(([name, schema]) => [JSON.stringify(schema), name]))
  // An optional member has a copy of its schema.
  const nameOf = (value: { type?: unknown } | null | undefined) =>
    byIdentity.get(value) ?? (value?.type === 'object' ? byText.get(JSON.stringify(value)) : undefined)
  const referWithin = (root: object): object => {
    const text = JSON.stringify(root, (_, value) => {
      const name = value === root ? undefined : nameOf(value)
      return name === undefined ? withFormat(value) : { $ref: `#/components/schemas/${name}` }
    })
    return JSON.parse(text)
  }
  const schemas = Object.fromEntries(components.map(([name, schema]) => [name, referWithin(schema)]))
  return { ...referWithin(document), components: { schemas, securitySchemes: SECURITY_SCHEMES } }
}
