import { writeFileSync } from 'node:fs'
import { Agent } from 'node:https'
import { join } from 'node:path'
import { bin, freePorts, tlsOptions } from '../../tools/local-cluster.ts'
import { eventually } from './eventually.ts'
import { type SendOptions, send } from './http-client.ts'
import { readManifest } from './manifests.ts'
import { shell, startProgram } from './programs.ts'
import { scratchDirectory, startCluster } from './scratch.ts'

/** Runs `deploy/nginx.conf` in front of three addresses. */
export async function startNginx(certs: string, upstreams: readonly string[], edit = (text: string) => text) {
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
export async function proxiedNode(edit?: (text: string) => string) {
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
