import { generateKeyPairSync, randomUUID } from 'node:crypto'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { freePorts } from '../../tools/local-cluster.mjs'
import { eventually } from './eventually.js'
import { startProgram } from './programs.js'

/**
 * Starts Kubernetes without a scheduler or kubelet, and writes `kubeconfig` to `directory`.
 * Resolves to a URL of its API that needs no login.
 */
export async function startControlPlane(directory: string): Promise<string> {
  const [etcdPort, etcdPeerPort, apiPort, proxyPort] = await freePorts(4)
  const [etcd, url] = [`http://127.0.0.1:${etcdPort}`, `http://127.0.0.1:${proxyPort}`]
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
    const [program, ...args] = command.split(/\s+/)
    return startProgram(directory, program!, args)
  }
  await start(`etcd --listen-client-urls=${etcd} --advertise-client-urls=${etcd}
    --listen-peer-urls=http://127.0.0.1:${etcdPeerPort}`)
  await start(`kube-apiserver --etcd-servers=${etcd} --bind-address=127.0.0.1 --secure-port=${apiPort}
    --advertise-address=127.0.0.1 --endpoint-reconciler-type=none --service-cluster-ip-range=10.0.0.0/24
    --cert-dir=apiserver --token-auth-file=tokens.csv --service-account-issuer=test
    --service-account-key-file=accounts.key --service-account-signing-key-file=accounts.key`)
  await start(`kubectl proxy --kubeconfig=kubeconfig --port=${proxyPort}`)
  const until = (path: string) => eventually(path, async () => (await fetch(url + path)).ok, 120_000)
  await until('/readyz')
  await start(`kube-controller-manager --kubeconfig=kubeconfig --leader-elect=false --secure-port=0
    --controllers=statefulset,garbagecollector,pvc-protection,serviceaccount`)
  await until('/api/v1/namespaces/default/serviceaccounts/default')
  return url
}
