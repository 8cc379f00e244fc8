import type { ChildProcess } from 'node:child_process'
import { generateKeyPairSync, randomUUID } from 'node:crypto'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { freePorts } from '../../tools/local-cluster.ts'
import { eventually } from './eventually.ts'
import { startProgram } from './programs.ts'

/**
 * Writes `kubeconfig` and the API server's keys to `directory`. The API will answer at `url`
 * without a login.
 */
export async function prepareKubernetes(directory: string) {
  const [apiPort, proxyPort] = await freePorts(2)
  const url = `http://127.0.0.1:${proxyPort}`
  const token = randomUUID()
  const { privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' })
  const kubeconfig = {
    clusters: [{ name: 'test', cluster: { server: `https://127.0.0.1:${apiPort}`, 'insecure-skip-tls-verify': true } }],
    users: [{ name: 'test', user: { token } }],
    contexts: [{ name: 'test', context: { cluster: 'test', user: 'test' } }],
    'current-context': 'test',
  }
  writeFileSync(join(directory, 'kubeconfig'), JSON.stringify(kubeconfig))
  writeFileSync(join(directory, 'tokens.csv'), `${token},test,1,system:masters\n`)
  writeFileSync(join(directory, 'accounts.key'), privateKey.export({ type: 'sec1', format: 'pem' }))

  const start = (command: string) => {
    const [program, ...args] = command.trim().split(/\s+/)
    return startProgram(directory, program!, args)
  }
  const until = (path: string) => eventually(path, async () => (await fetch(url + path)).ok, 120_000)
  async function startApiServer(flags: string): Promise<ChildProcess> {
    const server = await start(`kube-apiserver --bind-address=127.0.0.1 --secure-port=${apiPort}
      --advertise-address=127.0.0.1 --endpoint-reconciler-type=none --service-cluster-ip-range=10.0.0.0/24
      --cert-dir=apiserver --token-auth-file=tokens.csv --service-account-issuer=test
      --service-account-key-file=accounts.key --service-account-signing-key-file=accounts.key ${flags}`)
    await until('/readyz')
    return server
  }
  await start(`kubectl proxy --kubeconfig=kubeconfig --port=${proxyPort}`)
  return { url, start, until, startApiServer }
}

/** Starts Kubernetes on etcd, without a scheduler or kubelet. Resolves to the URL of its API. */
export async function startControlPlane(directory: string): Promise<string> {
  const { url, start, until, startApiServer } = await prepareKubernetes(directory)
  const [etcd, etcdPeer] = (await freePorts(2)).map((port) => `http://127.0.0.1:${port}`)
  await start(`etcd --listen-client-urls=${etcd} --advertise-client-urls=${etcd} --listen-peer-urls=${etcdPeer}`)
  await startApiServer(`--etcd-servers=${etcd}`)
  await start(`kube-controller-manager --kubeconfig=kubeconfig --leader-elect=false --secure-port=0
    --controllers=statefulset,garbagecollector,pvc-protection,serviceaccount`)
  await until('/api/v1/namespaces/default/serviceaccounts/default')
  return url
}
