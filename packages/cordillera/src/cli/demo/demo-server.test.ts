import { once } from 'node:events'
import { createServer, request, type Server } from 'node:http'
import type { AddressInfo } from 'node:net'
import { text } from 'node:stream/consumers'
import type { TourState } from '@cordillera/api'
import { Deferred } from '@cordillera/base'
import { afterEach, expect, test, vi } from 'vitest'
import { DemoLoad } from './demo-load.js'
import type { DemoNode } from './demo-node.js'
import { DemoServer } from './demo-server.js'

const closers: (() => void)[] = []
afterEach(() => {
  for (const close of closers.splice(0)) close()
})

/** A node that echoes requests, breaks each connection, or does not listen. */
async function fakeNode(kind: 'echo' | 'reset' | 'gone') {
  const server: Server = createServer(async (req, res) => {
    const body = await text(req)
    if (kind === 'reset') req.socket.destroy()
    else res.end(`${req.method} ${req.url} ${body}`)
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const http = `127.0.0.1:${(server.address() as AddressInfo).port}`
  if (kind === 'gone') await once(server.close(), 'close')
  else closers.push(() => server.close())
  return { http, nodeId: 1, halt: vi.fn(), start: vi.fn() }
}

async function serve(...kinds: Parameters<typeof fakeNode>[0][]) {
  const served = await serveWhileStarting(...kinds)
  served.server.allowChanges()
  return served
}

async function serveWhileStarting(...kinds: Parameters<typeof fakeNode>[0][]) {
  const fakes = await Promise.all(kinds.map(fakeNode))
  const nodes = fakes as unknown as DemoNode[]
  const cluster = { nodes, running: nodes, add: vi.fn(async () => nodes[0]!), send: vi.fn(), json: vi.fn() }
  const tour = {
    state: { state: 'idle', steps: [], step: null, error: null } as TourState,
    start: vi.fn(),
    stop: vi.fn(),
    dismissFailure: vi.fn(),
  }
  const server = new DemoServer({ cluster, tour, load: new DemoLoad(cluster) })
  const port = await server.listen(0, true)
  closers.push(() => server.close())
  const send = async (method: string, path: string, headers = {}, body?: string) => {
    const [answer] = await once(request({ host: '127.0.0.1', port, method, path, headers }).end(body), 'response')
    return { status: answer.statusCode, isDemo: answer.headers['cordillera-demo'] === '1', body: await text(answer) }
  }
  return { send, node: fakes[0]!, cluster, tour, server }
}

test('a request goes to the next node if one does not listen', async () => {
  const { send } = await serve('gone', 'echo')
  expect(await send('PUT', '/v1/kv/a?x=1', {}, 'b')).toEqual({ status: 200, isDemo: true, body: 'PUT /v1/kv/a?x=1 b' })
  expect(await (await serve('gone')).send('GET', '/v1/kv/a')).toMatchObject({ status: 503, isDemo: true })
})

test('after a broken connection, only a read is repeated', async () => {
  const { send } = await serve('reset', 'echo')
  expect((await send('GET', '/v1/kv/a')).body).toBe('GET /v1/kv/a ')
  expect((await send('POST', '/v1/batch', {}, '{}')).body).toContain('OUTCOME_UNKNOWN')
})

test('while the demo starts, reads are served and changes wait', async () => {
  const { send, node, tour, server } = await serveWhileStarting('echo')
  const onAnswer = vi.fn()
  const changes = [
    send('POST', '/demo/tour/start'),
    send('POST', '/demo/nodes/1/kill'),
    send('PUT', '/v1/admin/settings', {}, '{}'),
  ]
  for (const change of changes) change.then(onAnswer, onAnswer)
  for (const path of ['/v1/whoami', '/demo/state']) expect((await send('GET', path)).status).toBe(200)
  for (const action of [tour.start, node.halt, onAnswer]) expect(action).not.toHaveBeenCalled()
  expect((await send('GET', '/demo/state')).body).toContain('"isStarting":true')
  server.allowChanges()
  expect((await send('GET', '/demo/state')).body).toContain('"isStarting":false')
  expect(await Promise.all(changes)).toMatchObject([
    { status: 200 },
    { status: 200 },
    { body: 'PUT /v1/admin/settings {}' },
  ])
  for (const action of [tour.start, node.halt]) expect(action).toHaveBeenCalledOnce()
})

test('no other site and no link can press a button', async () => {
  const { send, node, cluster, tour } = await serve('echo')
  const strangers = [
    { origin: 'http://evil.example' },
    { origin: 'null' },
    { 'sec-fetch-site': 'cross-site' },
    { 'sec-fetch-site': 'same-site' },
    { host: 'evil.example', origin: 'http://evil.example' },
  ]
  for (const path of ['/demo/nodes/1/kill', '/demo/nodes', '/demo/tour/start']) {
    for (const headers of strangers) expect((await send('POST', path, headers)).status).toBe(400)
    expect((await send('GET', path)).status).toBe(405)
  }
  for (const headers of strangers) expect((await send('GET', '/demo/state', headers)).status).toBe(400)
  for (const action of [node.halt, cluster.add, tour.start]) expect(action).not.toHaveBeenCalled()
  expect((await send('POST', '/demo/nodes/1/kill', { 'sec-fetch-site': 'same-origin' })).status).toBe(200)
  expect(node.halt).toHaveBeenCalledOnce()
})

test('unknown routes and nodes are refused, and so are the buttons during the tour', async () => {
  const { send, tour } = await serve('echo')
  for (const path of ['/demo/nodes/7/kill', '/demo/nodes?count=2', '/demo/constructor']) {
    expect((await send('POST', path)).status).toBe(404)
  }
  tour.state = { ...tour.state, state: 'running' }
  expect((await send('POST', '/demo/nodes/1/kill')).status).toBe(409)
  expect((await send('POST', '/demo/tour/stop')).status).toBe(200)
})

test('requests for a node share the one that is being added', async () => {
  const { send, cluster, tour } = await serve('echo')
  const joined = new Deferred<DemoNode>()
  cluster.add.mockReturnValueOnce(joined.promise)
  const answers = [send('POST', '/demo/nodes'), send('POST', '/demo/nodes')]
  await expect.poll(() => tour.dismissFailure).toHaveBeenCalledTimes(2)
  expect((await send('GET', '/demo/state')).body).toContain('"isAddingNode":true')
  joined.resolve(cluster.nodes[0]!)
  for (const { body } of await Promise.all(answers)) expect(body).toContain('"isAddingNode":false')
  expect(cluster.add).toHaveBeenCalledOnce()
  await send('POST', '/demo/nodes')
  expect(cluster.add).toHaveBeenCalledTimes(2)
})

test('the check counts acknowledged writes that are missing or differ', async () => {
  const stored = new Map<string, string>()
  const send = async (_: string, { body }: { body?: unknown } = {}) => {
    for (const { key, value } of (body as { ops: { key: string; value: string }[] }).ops) stored.set(key, value)
    return ''
  }
  const json = vi
    .fn()
    .mockImplementation(async () => ({ entries: Array.from(stored, ([key, value]) => ({ key, value })) }))
  const load = new DemoLoad({ running: [], send, json })
  const { signal } = new AbortController()
  await load.fill(signal)
  expect(await load.verify(signal)).toEqual({ state: 'done', checkedWrites: 3_072, lostWrites: 0 })
  const [first, second] = stored.keys()
  stored.delete(first!)
  stored.set(second!, 'other')
  expect((await load.verify(signal)).lostWrites).toBe(2)
})

test('a check after the load has finished covers the writes that were still in flight', async () => {
  const entries: { key: string; value: unknown }[] = []
  let answer = (): void => {}
  const answered = new Promise<void>((resolve) => {
    answer = resolve
  })
  const send = async (path: string, { body }: { body?: unknown } = {}) => {
    if (body === undefined) return ''
    entries.push({ key: path.slice('/v1/kv/'.length, path.indexOf('?')), value: body })
    await answered
    return ''
  }
  const load = new DemoLoad({ running: [], send, json: vi.fn().mockResolvedValue({ entries }) })
  closers.push(() => load.stop())
  const { signal } = new AbortController()
  load.start()
  await expect.poll(() => entries.length).toBeGreaterThan(0)
  const checked = load.finish(signal).then(() => load.verify(signal))
  setImmediate(answer)
  expect(await checked).toEqual({ state: 'done', checkedWrites: entries.length, lostWrites: 0 })
  expect(load.state).toMatchObject({ isRunning: false, acknowledgedWrites: entries.length })
})
