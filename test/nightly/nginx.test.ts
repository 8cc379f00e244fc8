import { once } from 'node:events'
import { createServer, get } from 'node:https'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { createCerts, freePorts, tlsOptions } from '../../tools/local-cluster.ts'
import { eventually } from '../support/eventually.ts'
import { send } from '../support/http-client.ts'
import { proxiedNode, startNginx } from '../support/nginx.ts'
import { afterTest, scratchDirectory } from '../support/scratch.ts'

test('keys, large values, watches and the console pass the proxy, although a node is down', async () => {
  const { url, agent, login, ask } = await proxiedNode()
  const keys = ['a/../b', 'c/../d', 'e//f', 'g/./h', '%2F', '? #+', 'ü'.repeat(2_000)]
  for (const key of keys)
    expect((await ask(`/v1/kv/${encodeURIComponent(key)}`, { method: 'PUT', body: key })).status).toBe(204)
  for (const key of keys)
    expect(String((await ask(`/v1/kv/${Buffer.from(key).toString('hex')}?encoding=hex`)).body)).toBe(key)
  expect((await ask('/v1/kv/large', { method: 'PUT', body: Buffer.alloc(2 << 20) })).status).toBe(204)

  expect((await send(url, '/console/', { agent })).status).toBe(200)
  expect((await send(url, '/v1/admin/nodes', { agent })).code).toBe('UNAUTHENTICATED')
  const act = (origin: string) =>
    ask('/v1/admin/ranges/2/split', { method: 'POST', body: '{"key":"m"}', headers: { origin } })
  expect([(await act('https://evil.example')).status, (await act(url)).status]).toEqual([400, 202])

  const [stream] = await once(get(`${url}/v1/watch?prefix=watched`, { agent, headers: login }), 'response')
  let events = ''
  stream.on('data', (chunk: Buffer) => {
    events += chunk
  })
  await ask('/v1/kv/watched-key', { method: 'PUT' })
  await eventually('the event arrives', () => events.includes('watched-key'))
  stream.destroy()
})

test('with common settings the console acts too, but a path in proxy_pass changes keys', async () => {
  const { url, ask } = await proxiedNode((text) =>
    text.replace('proxy_set_header Host $http_host;', '').replace('https://cordillera;', 'https://cordillera/;'),
  )
  const headers = { origin: url, 'sec-fetch-site': 'same-origin' }
  expect((await ask('/v1/kv/b', { method: 'PUT', headers })).status).toBe(204)
  await ask('/v1/kv/a%2F..%2Fb', { method: 'PUT', body: 'astray' })
  expect(String((await ask('/v1/kv/b')).body)).toBe('astray')
  expect((await ask('/v1/kv/a%00')).status).toBe(400)
})

test('the proxy does not repeat a write whose node died before it answered', async () => {
  const certs = await createCerts(join(scratchDirectory(), 'certs'))
  const received: unknown[] = []
  const dying = createServer(tlsOptions(join(certs, 'node')), ({ method, socket }) => {
    received.push(method)
    socket.destroy()
  })
  const [port] = await freePorts(1)
  await once(dying.listen(port, '127.0.0.1'), 'listening')
  afterTest(() => void dying.close())
  const { url, agent } = await startNginx(certs, Array(3).fill(`127.0.0.1:${port}`))
  for (const method of ['PUT', 'DELETE']) expect((await send(url, '/v1/kv/a', { method, agent })).status).toBe(502)
  expect(received).toEqual(['PUT', 'DELETE'])
})
