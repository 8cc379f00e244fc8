import { Agent } from 'node:https'
import { join } from 'node:path'
import { createSecureContext } from 'node:tls'
import { type NodeProcess, tlsOptions } from '../../../tools/local-cluster.ts'
import { type SendOptions, send } from '../http-client.ts'
import { afterTest } from '../scratch.ts'
import { answerTimeoutMs, type ExtremeValueGenerator, OWN_KEYS, type Target } from './values.ts'

interface JsonSchema {
  readonly type?: string
  readonly const?: unknown
  readonly enum?: readonly unknown[]
  readonly anyOf?: readonly JsonSchema[]
  readonly properties?: Readonly<Record<string, JsonSchema>>
  readonly required?: readonly string[]
  readonly items?: JsonSchema
  readonly minimum?: number
  readonly maximum?: number
  readonly maxLength?: number
  readonly maxItems?: number
}

interface Operation {
  readonly parameters?: readonly { name: string; in: string; required: boolean; schema: JsonSchema }[]
  readonly requestBody?: {
    readonly content: Record<string, { schema: JsonSchema; examples?: Record<string, { value: object }> }>
  }
}

/** Each of these takes as much CPU time as many other requests. */
const COSTLY = /\/(profile|compact|hash|scrub|scatter|drain)$/

/** Ordinary values by the name of a parameter or member. Other texts are keys. */
const TEXTS: Readonly<Record<string, readonly string[]>> = {
  keyspace: ['default', 'default', 'other'],
  prefix: ['a/', 'a/1'],
  start: ['a/'],
  end: ['a/9'],
  user: ['alice'],
  role: ['billing'],
  roles: ['billing', 'viewer'],
  locality: ['zone=a'],
  leadersIn: ['zone=a'],
  'If-Match': ['*', '"1"', '"9007199254740991"', '"9999999999999999"'],
}

/** Makes a target of each operation in the nodes' OpenAPI document. */
export async function httpTargets(nodes: NodeProcess[], token: string, rangeIds: () => number[]): Promise<Target[]> {
  const [admin, user] = [newAgent(nodes[0]!, 'admin'), newAgent(nodes[0]!, 'client')]
  const { paths } = await nodes[0]!.json<{ paths: Record<string, Operation> }>('/v1/openapi.json')
  return Object.entries(paths).flatMap(([path, { parameters: shared = [], ...operations }]) =>
    Object.entries(operations as Record<string, Operation>).map(([method, operation]): Target => {
      const parameters = [...shared, ...(operation.parameters ?? [])]
      const isForUsers = /^\/v1\/(?!admin)/.test(path)
      const hasInput = parameters.length > 0 || operation.requestBody !== undefined
      return {
        name: `${method.toUpperCase()} ${path}`,
        weight: !hasInput || COSTLY.test(path) ? 1 : isForUsers && !path.endsWith('watch') ? 16 : 6,
        async send(values) {
          const { target, headers } = newHead(values, path, parameters, rangeIds())
          const body = newBody(values, operation)
          if (removesMember(target, body)) return { request: target, outcome: 'unsent' }
          const agent = isForUsers && values.chance(0.8) ? user : admin
          if (agent === user) headers.authorization = `Bearer ${token}`
          const outcome = await outcomeOf(values.pick(nodes).url, target, { method, headers, body, agent })
          return { request: { target, headers, body }, outcome }
        },
      }
    }),
  )
}

export function newAgent({ certs }: NodeProcess, role: 'admin' | 'client'): Agent {
  const agent = new Agent({ keepAlive: true, secureContext: createSecureContext(tlsOptions(join(certs!, role))) })
  afterTest(() => agent.destroy())
  return agent
}

export async function outcomeOf(url: string, target: string, options: SendOptions): Promise<string> {
  const answer = await send(url, target, { signal: AbortSignal.timeout(answerTimeoutMs(target)), ...options }).catch(
    () => {},
  )
  if (answer === undefined) return 'unanswered'
  return answer.status === 500 ? 'INTERNAL' : answer.status < 400 ? 'ok' : (answer.code ?? `${answer.status}`)
}

/** With force, or with fewer than three replicas, decommissioning would rightly end a node. */
function removesMember(target: string, body: string | Buffer): boolean {
  const lowersReplicas = target.startsWith('/v1/admin/settings') && /"replicas":1\b/.test(`${body}`)
  return lowersReplicas || /\/[123]\/decommission.*force=true/.test(target)
}

function newHead(
  values: ExtremeValueGenerator,
  path: string,
  parameters: Operation['parameters'] & {},
  rangeIds: number[],
) {
  const headers: Record<string, string> = {}
  const query: string[] = []
  let target = path
  for (const { name, in: place, required, schema } of parameters) {
    if (!required && !values.chance(/^(encoding|cursor|while)$/.test(name) ? 0.06 : 0.25)) continue
    let text = String(name === 'rangeId' ? values.count(values.pick(rangeIds)) : newJson(values, schema, name))
    // The longest id that a path may have is beyond the safe integers.
    if (place === 'path' && schema.type === 'integer' && values.chance(0.15)) text = '9'.repeat(16)
    // The round trip replaces lone surrogates, which a URL cannot carry.
    const escaped = encodeURIComponent(Buffer.from(text.slice(0, 5_000)).toString())
    if (place === 'path') target = target.replace(`{${name}}`, escaped)
    else if (place === 'query') query.push(`${name}=${escaped}`)
    else headers[name] = text.replace(/[^ -~\x80-\xff]/g, '~')
  }
  return { target: query.length === 0 ? target : `${target}?${query.join('&')}`, headers }
}

function newBody(values: ExtremeValueGenerator, { requestBody }: Operation): string | Buffer {
  if (requestBody === undefined) return ''
  const json = requestBody.content['application/json']
  if (json === undefined) return values.value()
  const examples = Object.values(json.examples ?? {})
  if (examples.length === 0 || values.chance()) return JSON.stringify(newJson(values, json.schema, ''))
  // An example shows which members belong together, which the schema does not.
  const members = Object.entries(values.pick(examples).value).map(([name, value]) => [
    name,
    name === 'action' || values.chance() ? value : newJson(values, json.schema.properties![name]!, name),
  ])
  return JSON.stringify(Object.fromEntries(members))
}

function newJson(values: ExtremeValueGenerator, schema: JsonSchema, name: string): unknown {
  if ('const' in schema) return schema.const
  if (schema.enum) return values.pick(schema.enum)
  if (schema.anyOf) return newJson(values, values.pick(schema.anyOf), name)
  switch (schema.type) {
    case 'null':
      return null
    case 'boolean':
      return values.chance()
    case 'integer':
    case 'number': {
      const ordinary = /^(since|while)$/.test(name) ? values.timestamp() : values.pick([1, 2, 3])
      return values.number(name.endsWith('Ms') ? 100 * ordinary : ordinary, schema.minimum, schema.maximum)
    }
    case 'string':
      return name === 'key' ? values.key() : values.text(values.pick(TEXTS[name] ?? OWN_KEYS), schema.maxLength)
    case 'array':
      return values.list(() => newJson(values, schema.items!, name), Math.min(1_000, schema.maxItems ?? 256))
    case 'object': {
      const all = Object.entries(schema.properties ?? {})
      const chosen = all.filter(([member]) => schema.required?.includes(member) || values.chance(1.2 / all.length))
      return Object.fromEntries(chosen.map(([member, type]) => [member, newJson(values, type, member)]))
    }
    default:
      throw new Error(`add a generator for the schema of "${name}": ${JSON.stringify(schema)}`)
  }
}
