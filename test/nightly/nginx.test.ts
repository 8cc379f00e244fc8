import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { Agent, createServer, get } from 'node:https'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { bin, createCerts, freePorts, tlsOptions } from '../../tools/local-cluster.js'
import { ConsolePage } from '../browser/console-page.js'
import { eventually } from '../support/eventually.js'
import { type SendOptions, send } from '../support/http-client.js'
import { readManifest } from '../support/manifests.js'
import { shell, startProgram } from '../support/programs.js'
import { afterTest, scratchDirectory, startCluster } from '../support/scratch.js'

/** Runs `deploy/nginx.conf` in front of three addresses. */
async function startNginx(certs: string, upstreams: readonly string[], edit = (text: string) => text) {
  const directory = scratchDirectory()
  const [port] = await freePorts(1)
  const site = edit(readManifest('nginx.conf'))
    .replace(/n(\d):7070/g, (_, number) => upstreams[number - 1]!)
    .replace('listen 443', `listen 127.0.0.1:${port}`)
    .replaceAll('/etc/nginx/cordillera', join(certs, 'node'))
  const paths = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map((name) => `${name}_temp_path ${name};`)
  const main = 'daemon off; master_process off; pid pid; error_log stderr; events {}'
  writeFileSync(join(directory, 'nginx.conf'), `${main} http { access_log off; ${paths.join(' ')}\n${site} }`)
  await startProgram(directory, 'nginx', ['-p', directory, '-c', 'nginx.conf'])
  const url = `https://127.0.0.1:${port}`
  const agent = new Agent({ ...tlsOptions(join(certs, 'client')), servername: 'localhost' })
  // nginx refuses this path itself, so it learns nothing about the nodes.
  await eventually('nginx listens', () => send(url, '/..', { agent }))
  return { url, agent }
}

/** Only the second and third address lead to the node. */
async function proxiedNode(edit?: (text: string) => string) {
  const { certs, httpAddress } = (await startCluster({ nodes: 1, initialRanges: 1, tls: true })).nodes[0]!
  const env = { ...process.env, CORDILLERA_ENDPOINT: httpAddress, CORDILLERA_TLS_DIR: join(certs!, 'admin') }
  const token = await shell(`node '${bin}' user set ada --role admin >&2; node '${bin}' user token ada`, { env })
  const [closedPort] = await freePorts(1)
  const { url, agent } = await startNginx(certs!, [`127.0.0.1:${closedPort}`, httpAddress, httpAddress], edit)
  const login = { authorization: `Bearer ${token.trim()}` }
  const ask = (path: string, options: SendOptions = {}) =>
    send(url, path, { ...options, agent, headers: { ...login, ...options.headers } })
  return { url, agent, login, ask }
}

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

test('an administrator logs in to the console through the proxy, and splits a range', async () => {
  const { url, login } = await proxiedNode()
  const tab = await ConsolePage.open(url, { ignoreHTTPSErrors: true })
  await tab.page.getByLabel('Token').fill(login.authorization.replace('Bearer ', ''))
  await tab.press('Log in')
  await tab.sees('Ranges on nodes')
  await tab.visit('ranges/2', 'Commit index')
  await tab.press('Split')
  await tab.dialog.getByLabel('First key on the right').fill('m')
  await tab.confirm('Split')
  tab.expectNoFaults()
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
