import { readFileSync } from 'node:fs'
import { ClusterSettingsSchema } from '@cordillera/api'
import { errorKinds, silentLogger } from '@cordillera/base'
import { Validator } from '@seriousme/openapi-schema-validator'
import fastify from 'fastify'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { ServerMetrics } from './admin/server-metrics.js'
import { addApiRoutes } from './app.js'
import { createServerDeps } from './server-deps.js'
import { serveFake, type TestServer, testClock } from './testing/http-client.js'

interface Operation {
  readonly operationId: string
  readonly description?: string
  readonly 'x-unstable'?: true
  readonly parameters?: readonly { name: string; in: string }[]
  readonly requestBody?: {
    content: Record<string, { schema: { properties: object }; examples?: Record<string, { value: object }> }>
  }
  readonly responses: Readonly<Record<string, { description: string }>>
}
interface Document {
  readonly paths: Readonly<Record<string, Readonly<Record<string, Operation>>>>
  readonly components: { readonly schemas: Record<string, { properties: Record<string, object> }> }
}

let served: TestServer
let document: Document
beforeAll(async () => {
  served = await serveFake()
  const answer = await served.get('/v1/openapi.json')
  expect(answer.headers['content-type']).toMatch(/^application\/json/)
  document = answer.json<Document>()
})
afterAll(() => served.close())

const METHODS = ['get', 'put', 'post', 'delete'] as const
const operations = () =>
  Object.entries(document.paths).flatMap(([path, item]) =>
    METHODS.flatMap((method) => (item[method] === undefined ? [] : [{ path, method, operation: item[method] }])),
  )

describe('the OpenAPI document', () => {
  it('is valid OpenAPI 3.1, and its references resolve', async () => {
    const validator = new Validator()
    expect(await validator.validate({ ...structuredClone(document) })).toEqual({ valid: true })
    expect(validator.version).toBe('3.1')
    const references = JSON.stringify(document).matchAll(/"\$ref":"#\/components\/schemas\/(\w+)"/g)
    for (const [, name] of references) expect(document.components.schemas).toHaveProperty(name!)
  })

  it('lists exactly the registered routes', async () => {
    const app = fastify()
    const registered: string[] = []
    app.addHook('onRoute', ({ method, url }) => {
      if (method !== 'HEAD') registered.push(`${String(method).toLowerCase()} ${url.replace(/:id\(.*?\)/, '{}')}`)
    })
    const deps = createServerDeps({ clock: testClock, logger: silentLogger })
    const metrics = new ServerMetrics(deps)
    addApiRoutes(app, deps, metrics)
    const documented = operations()
      .filter(({ path }) => path !== '/v1/kv/{key}')
      .map(({ path, method }) => `${method} ${path.replace(/\{\w+\}/, '{}')}`)
    expect(documented.toSorted()).toEqual(registered.toSorted())
    metrics.close()
    await app.close()
  })

  it('marks the same routes as unstable as the reference does', () => {
    const reference = readFileSync(new URL('../../cordillera/docs/reference.md', import.meta.url), 'utf8')
    const listed = reference.match(/(?<=^\| `)[A-Z]+ \/v1[^`]+/gm)
    const unstable = operations().filter(({ operation }) => operation['x-unstable'])
    expect(unstable.map(({ method, path }) => `${method.toUpperCase()} ${path}`).sort()).toEqual(listed?.sort())
    expect(operations().filter(({ operation }) => operation.description?.startsWith('**Unstable'))).toEqual(unstable)
  })

  it('lists the allowed methods of every path', async () => {
    for (const [path, item] of Object.entries(document.paths)) {
      const target = path.replace('{key}', 'a').replace(/\{\w+\}/, '9')
      for (const method of METHODS) {
        const { status } = await served.send({ method: method.toUpperCase(), path: target })
        if (item[method] === undefined) expect([target, method, status]).toEqual([target, method, 405])
        else expect([target, method, status]).not.toEqual([target, method, 405])
      }
    }
  })

  it('lists every status that the server returns', async () => {
    for (const { path, method, operation } of operations()) {
      const target = path.replace('{key}', 'a').replace(/\{\w+\}/, '2')
      for (const body of [undefined, '{', '{"node":2}', '{"add":2}', '{"acceptDataLoss":true}']) {
        const { status } = await served.send({ method: method.toUpperCase(), path: target, ...(body && { body }) })
        expect(Object.keys(operation.responses)).toContain(String(status))
      }
    }
  })

  it('has example bodies that the server accepts', async () => {
    const examples = operations().flatMap(({ path, method, operation }) =>
      Object.values(operation.requestBody?.content['application/json']?.examples ?? {}).map(({ value }) => {
        return { method: method.toUpperCase(), path: path.replace(/\{\w+\}/, '2'), body: JSON.stringify(value) }
      }),
    )
    expect(examples.length).toBeGreaterThan(4)
    for (const example of examples) {
      const { detail, code } = (await served.send(example)).json()
      // One example passes validation, but does not fit the fake's nodes.
      const isOfTheFake = /there is no node 4/.test(detail ?? '')
      if (!isOfTheFake) expect([example, code]).toEqual([example, undefined])
    }
  })

  it('gives every number 64 bits, and calls sizes integers', () => {
    const formats = new Set<string>()
    JSON.stringify(document, (_, value) => {
      if (value?.type === 'integer' || value?.type === 'number') formats.add(`${value.type} ${value.format}`)
      return value
    })
    expect([...formats].sort()).toEqual(['integer int64', 'number double'])
    expect(document.components.schemas.Range!.properties.bytes).toEqual({
      type: 'integer',
      format: 'int64',
      description: expect.any(String),
    })
  })

  it('documents every error code', () => {
    const text = JSON.stringify(document.components.schemas.Problem)
    for (const [code, { status }] of Object.entries(errorKinds)) expect(text).toContain(`\`${code}\` (${status})`)
    const ids = operations().map(({ operation }) => operation.operationId)
    expect(new Set(ids).size).toBe(ids.length)
    for (const { operation } of operations()) {
      expect(operation.responses['500']!.description).toContain('INTERNAL')
      expect(operation.responses['503']!.description).toContain('UNAVAILABLE')
    }
  })

  it('documents the bounds and meaning of each setting', () => {
    const { ClusterSettings } = document.components.schemas
    expect(ClusterSettings).toMatchObject(JSON.parse(JSON.stringify(ClusterSettingsSchema)))
    for (const setting of Object.values(ClusterSettings!.properties)) expect(setting).toHaveProperty('description')
    const put = document.paths['/v1/admin/settings']!.put!.requestBody!.content['application/json']!.schema
    // A setting that a request leaves out keeps its value, so the request has no defaults.
    const withoutDefaults = JSON.stringify(ClusterSettings!.properties, (name, value) =>
      name === 'default' ? undefined : value,
    )
    const orNull = Object.entries(JSON.parse(withoutDefaults)).map(([name, schema]) => [
      name,
      { anyOf: [schema, { type: 'null' }] },
    ])
    expect(put.properties).toEqual({
      ...Object.fromEntries(orNull),
      expected: expect.objectContaining({ properties: JSON.parse(withoutDefaults), additionalProperties: false }),
    })
  })
})
