import { join } from 'node:path'
import { Etcd3 } from 'etcd3'
import { type NodeProcess, tlsOptions } from '../../tools/local-cluster.ts'
import { afterTest } from './scratch.ts'

/** Clients for the nodes of `startCluster({ etcd: true })`. */

/** Closes after the test. With TLS, it shows the admin certificate unless it has a password. */
export function etcdClient({ certs, etcdUrl }: NodeProcess, auth?: { username: string; password: string }): Etcd3 {
  const tls = certs === undefined ? undefined : tlsOptions(join(certs, auth ? 'client' : 'admin'))
  const own = tls?.cert === undefined ? {} : { certChain: Buffer.from(tls.cert), privateKey: Buffer.from(tls.key) }
  const client = new Etcd3({
    // Node.js 26 refuses an IP address as the TLS server name, and logins ignore any override.
    hosts: tls ? etcdUrl.replace('127.0.0.1', 'localhost') : etcdUrl,
    grpcOptions: { 'grpc.enable_http_proxy': 0 },
    ...(tls && { credentials: { rootCertificate: Buffer.from(tls.ca), ...own } }),
    ...(auth && { auth }),
  })
  afterTest(() => client.close())
  return client
}

/** Calls the JSON gateway. With TLS, it shows the admin certificate unless there is a `token`. */
export async function postJson(node: NodeProcess, path: string, request: object, token?: string) {
  const login = token === undefined ? {} : { tlsDir: join(node.certs!, 'client'), headers: { authorization: token } }
  const answer = await node.fetch(path, {
    origin: node.etcdUrl,
    method: 'POST',
    body: JSON.stringify(request),
    ...login,
  })
  return { status: answer.status, body: JSON.parse(await answer.text()) }
}
