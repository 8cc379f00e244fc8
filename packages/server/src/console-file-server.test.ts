import { gunzipSync, gzipSync } from 'node:zlib'
import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import type { BuiltConsole } from './console-file-server.js'
import { HttpServer } from './http-server.js'
import { type SendOptions, sendRequest, testClock } from './testing/http-client.js'

const file = (name: string, type: string) => ({ name, type, gzipBase64: gzipSync(`in ${name}`).toString('base64') })
const built: BuiltConsole = {
  policy: "default-src 'none'",
  files: [file('index.html', 'text/html'), file('console.0123456789.js', 'text/javascript')],
}
const loadConsole = vi.fn(async () => built)
let server: HttpServer
let port: number
const send = (path: string, headers: SendOptions['headers'] = {}, method = 'GET') =>
  sendRequest(port, undefined, { method, path, headers })

beforeEach(async () => {
  loadConsole.mockClear()
  const logger = { debug() {}, info() {}, warn() {}, error() {} }
  server = await HttpServer.create({ clock: testClock, logger, loadConsole })
  port = (await server.listen({ host: '127.0.0.1', port: 0 })).port
})
afterEach(() => server.close(0))

it('loads the files once, at the first request, and serves them before the node has started', async () => {
  await send('/livez')
  expect(loadConsole).not.toHaveBeenCalled()
  const page = await send('/console/?from=alert')
  expect(page).toMatchObject({ status: 200, text: 'in index.html' })
  expect(page.headers).toMatchObject({ 'content-security-policy': built.policy, 'cache-control': 'no-cache' })
  const script = await send('/console/console.0123456789.js', { 'accept-encoding': 'br, gzip' })
  expect(gunzipSync(script.body).toString()).toBe('in console.0123456789.js')
  expect(script.headers).toMatchObject({ 'content-encoding': 'gzip', 'x-content-type-options': 'nosniff' })
  expect(script.headers['cache-control']).toContain('immutable')
  expect((await send('/console/', { 'accept-encoding': 'gzip;q=0' })).text).toBe('in index.html')
  expect((await send('/console/other.js')).status).toBe(404)
  expect(loadConsole).toHaveBeenCalledOnce()
})

it('loads the files again after a failure', async () => {
  loadConsole.mockRejectedValueOnce(new Error('too many open files'))
  expect((await send('/console/')).status).toBe(500)
  expect((await send('/console/')).status).toBe(200)
})

it('leads from / to the console', async () => {
  expect(await send('/', { accept: 'text/html,*/*' })).toMatchObject({ status: 302, headers: { location: 'console/' } })
  expect((await send('/console')).status).toBe(302)
  expect(await send('/')).toMatchObject({ status: 302, text: expect.stringContaining('/console/') })
})

it('lets another site link to the console, and do nothing else', async () => {
  const link = { 'sec-fetch-site': 'cross-site', accept: 'text/html' }
  expect((await send('/console/', link)).status).toBe(200)
  expect((await send('/', link)).status).toBe(302)
  expect((await send('/console/', { ...link, host: 'evil.example' })).status).toBe(400)
  expect((await send('/console/', link, 'POST')).status).toBe(400)
  for (const path of [
    '/console/../v1/kv/a',
    '/console/%2e%2e/v1/kv/a',
    '/console/..',
    '/v1/kv/console/',
    '/consoles',
  ]) {
    expect((await send(path, link)).status, path).toBe(400)
  }
})
