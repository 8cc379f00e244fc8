import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { prepareKubernetes } from '../support/control-plane.ts'
import { duringFaults, startEtcdNodes } from '../support/etcd-faults.ts'
import { eventually } from '../support/eventually.ts'
import { KubernetesClient, type KubernetesObject } from '../support/kubernetes-client.ts'
import { endProgram, shell } from '../support/programs.ts'
import { afterTest, scratchDirectory } from '../support/scratch.ts'

const CORE = '/api/v1/namespaces/default'
const APPS = '/apis/apps/v1/namespaces/default'
const [SECRETS, CONFIG_MAPS, PODS] = [`${CORE}/secrets`, `${CORE}/configmaps`, `${CORE}/pods`]
const MANAGER_LEASE = '/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/kube-controller-manager'
const MANAGER_LEASE_MS = 15_000
const EVENT_TTL_MS = 10_000
/** Sends the lists and watches of secrets to the store instead of the API server's cache. */
const UNCACHED = '--watch-cache-sizes=secrets#0'
const SOON = { timeout: 90_000, interval: 500 }

const numbers = (length: number, first = 0) => Array.from({ length }, (_, i) => first + i)
const stampOf = ({ metadata }: KubernetesObject) => `${metadata.name} ${metadata.resourceVersion}`

type Kubernetes = Awaited<ReturnType<typeof startKubernetes>>

async function startKubernetes() {
  const nodes = await startEtcdNodes({ tls: true })
  const directory = scratchDirectory()
  const { url, start, until, startApiServer } = await prepareKubernetes(directory)
  const admin = join(nodes[0]!.certs!, 'admin')
  const flags = `--etcd-servers=${nodes.map((node) => node.etcdUrl)} --etcd-cafile=${admin}/ca.crt
    --etcd-certfile=${admin}/tls.crt --etcd-keyfile=${admin}/tls.key
    --authorization-mode=RBAC --event-ttl=${EVENT_TTL_MS}ms`
  let server = await startApiServer(`${flags} ${UNCACHED}`)
  await until(CORE)
  const api = new KubernetesClient(url)
  afterTest(() => console.log('Repeated requests:', api.repeats))
  const env = { ...process.env, HOME: directory, KUBECONFIG: 'kubeconfig' }
  return {
    nodes,
    api,
    start,
    kubectl: (args: string) => shell(`kubectl ${args}`, { cwd: directory, env }),
    logged: (pattern: RegExp) =>
      readFileSync(join(directory, 'kube-apiserver.log'), 'utf8')
        .split('\n')
        .filter((line) => pattern.test(line)),
    async restart(moreFlags: string): Promise<void> {
      await endProgram(server)
      server = await startApiServer(`${flags} ${moreFlags}`)
    },
  }
}

/** The cache of an idle resource learns the current revision only from progress messages. */
async function idleListsAreCurrent({ api, logged }: Kubernetes): Promise<void> {
  await api.create(SECRETS, 'busy')
  for (const round of numbers(10)) {
    const written = (await api.label(`${SECRETS}/busy`, { round: `${round}` })).metadata.resourceVersion
    const startMs = performance.now()
    expect(Number((await api.get(CONFIG_MAPS)).metadata.resourceVersion)).toBeGreaterThanOrEqual(Number(written))
    expect(performance.now() - startMs).toBeLessThan(2_500)
  }
  expect(logged(/RequestWatchProgress feature is not supported|Too large resource version/)).toEqual([])
}

async function pagesShowOneMoment(api: KubernetesClient, path: string): Promise<void> {
  for (const i of numbers(25, 10)) await api.create(path, `p${i}`)
  const { items } = await api.get(path)
  expect(items.filter(({ metadata }) => metadata.name.startsWith('p'))).toHaveLength(25)
  const paged = await api.list(path, 7, async () => {
    await api.delete(`${path}/p30`)
    await api.create(path, 'p99')
    await api.label(`${path}/p31`, { late: 'yes' })
  })
  expect(paged).toEqual(items)
}

async function watchHasPastAndNewChanges(api: KubernetesClient, path: string): Promise<void> {
  const since = await api.revision(path)
  await api.create(path, 'w')
  await api.label(`${path}/w`, { n: '1' })
  const events = api.watch(path, since)
  const changes = () => events.map(({ type, object }) => `${type} ${object.metadata.labels?.n ?? 0}`)
  await expect.poll(changes, SOON).toEqual(['ADDED 0', 'MODIFIED 1'])
  await api.label(`${path}/w`, { n: '2' })
  await api.delete(`${path}/w`)
  await expect.poll(changes, SOON).toEqual(['ADDED 0', 'MODIFIED 1', 'MODIFIED 2', 'DELETED 2'])
}

async function noUpdateIsLost(api: KubernetesClient, path: string): Promise<void> {
  await api.create(path, 'c')
  expect((await api.send('POST', path, { metadata: { name: 'c' } })).status).toBe(409)
  const stale = await api.get(`${path}/c`)
  await Promise.all(numbers(20).map((i) => api.label(`${path}/c`, { [`l${i}`]: 'yes' })))
  expect((await api.send('PUT', `${path}/c`, stale)).status).toBe(409)
  expect(Object.keys((await api.get(`${path}/c`)).metadata.labels!)).toHaveLength(20)
}

async function eventExpires(api: KubernetesClient): Promise<void> {
  const path = `${CORE}/events`
  const events = api.watch(path, await api.revision(path))
  const startMs = performance.now()
  await api.create(path, 'brief', { involvedObject: { namespace: 'default' } })
  const changes = () => events.filter(({ object }) => object.metadata.name === 'brief').map(({ type }) => type)
  await expect.poll(changes, SOON).toEqual(['ADDED', 'DELETED'])
  expect(performance.now() - startMs).toBeGreaterThanOrEqual(EVENT_TTL_MS)
}

async function controllersRunDeployment({ api, start }: Kubernetes): Promise<void> {
  const startManager = () =>
    start(`kube-controller-manager --kubeconfig=kubeconfig --secure-port=0 --flex-volume-plugin-dir=plugins
      --controllers=*,-node-lifecycle-controller --service-account-private-key-file=accounts.key
      --kube-api-qps=200 --leader-elect-lease-duration=${MANAGER_LEASE_MS}ms`)
  const first = await startManager()
  const scheduler = await start('kube-scheduler --kubeconfig=kubeconfig --secure-port=0')
  await api.create('/api/v1/nodes', 'n1', { status: { capacity: { cpu: '8', memory: '8Gi', pods: '99' } } })
  const labels = { app: 'web' }
  const containers = [{ name: 'web', image: 'never-pulled' }]
  const spec = { terminationGracePeriodSeconds: 0, tolerations: [{ operator: 'Exists' }], containers }
  await api.create(`${APPS}/deployments`, 'web', {
    spec: { replicas: 5, selector: { matchLabels: labels }, template: { metadata: { labels }, spec } },
  })
  const pods = async () =>
    (await api.list(PODS)).map((pod) => `${pod.metadata.ownerReferences![0]!.kind} on ${pod.spec.nodeName}`)
  const untilPods = (count: number) => expect.poll(pods, SOON).toEqual(Array(count).fill('ReplicaSet on n1'))
  await untilPods(5)

  const lease = async () => (await api.get(MANAGER_LEASE)).spec
  const { holderIdentity } = await lease()
  const second = await startManager()
  const renewedMs = async () => Date.parse(String((await lease()).renewTime))
  await expect.poll(renewedMs, SOON).toBeGreaterThan(Date.now() + MANAGER_LEASE_MS)
  expect(await lease()).toMatchObject({ holderIdentity })
  await endProgram(first)
  await api.patch(`${APPS}/deployments/web`, { spec: { replicas: 8 } })
  await untilPods(8)
  expect(await lease()).not.toMatchObject({ holderIdentity })

  await api.delete(`${APPS}/deployments/web`)
  await untilPods(0)
  expect(await api.list(`${APPS}/replicasets`)).toEqual([])
  for (const program of [second, scheduler]) await endProgram(program)
}

async function historyLastsUntilCompaction({ api, restart }: Kubernetes): Promise<void> {
  const [secrets, configMaps] = [await api.get(SECRETS), await api.list(CONFIG_MAPS)]
  const old = secrets.metadata.resourceVersion
  const exact = `${SECRETS}?resourceVersion=${old}&resourceVersionMatch=Exact`
  const changed = await api.label(`${SECRETS}/p13`, { before: 'restart' })
  await restart(UNCACHED)
  expect([await api.get(exact), await api.list(CONFIG_MAPS)]).toEqual([secrets, configMaps])
  const events = api.watch(SECRETS, old)
  await expect.poll(() => events, SOON).toEqual([{ type: 'MODIFIED', object: changed }])

  await restart(`${UNCACHED} --etcd-compaction-interval=4s`)
  await expect.poll(async () => (await api.send('GET', exact)).status, SOON).toBe(410)
  const refused = api.watch(SECRETS, old)
  await expect.poll(() => refused, SOON).toMatchObject([{ type: 'ERROR', object: { code: 410 } }])
}

const BROKEN = /PrevKv=nil|Cache consistency check failed|cordillera: /

test('a control plane works during splits, moves and kills', async () => {
  const kubernetes = await startKubernetes()
  const { nodes, api, kubectl, logged } = kubernetes
  await kubectl('create configmap hello --from-literal=to=world')
  expect(await kubectl('get configmap hello -o jsonpath={.data.to}')).toBe('world')
  await idleListsAreCurrent(kubernetes)

  await duringFaults({ nodes, keyFor: (round) => `/registry/events/${round}`, isOnce: true }, () => eventExpires(api))

  const prefixes = ['secrets/default/p2', 'configmaps/default/p2', 'leases/', 'pods/default/web-']
  const keyFor = (round: number) => `/registry/${prefixes[round % prefixes.length]}${round}`
  await duringFaults({ nodes, keyFor }, async () => {
    for (const check of [pagesShowOneMoment, watchHasPastAndNewChanges, noUpdateIsLost]) {
      for (const path of [SECRETS, CONFIG_MAPS]) await check(api, path)
    }
    await controllersRunDeployment(kubernetes)
    await historyLastsUntilCompaction(kubernetes)
  })
  expect(logged(BROKEN)).toEqual([])
})

test('kubeadm accepts a node as its external etcd', async () => {
  const [node] = await startEtcdNodes({ nodes: 1 })
  const cwd = scratchDirectory()
  const apiVersion = 'kubeadm.k8s.io/v1beta4'
  const endpoints = [node!.etcdUrl]
  const documents = [
    { apiVersion, kind: 'InitConfiguration', localAPIEndpoint: { advertiseAddress: '192.0.2.1' } },
    { apiVersion, kind: 'ClusterConfiguration', kubernetesVersion: 'v1.34.0', etcd: { external: { endpoints } } },
  ]
  writeFileSync(join(cwd, 'kubeadm.yaml'), documents.map((document) => JSON.stringify(document)).join('\n---\n'))
  // Other checks may fail, such as the one for a container runtime.
  const log = await shell('kubeadm init phase preflight --dry-run -v=1 --config kubeadm.yaml 2>&1 || true', {
    cwd,
    env: { ...process.env, KUBEADM_INIT_DRYRUN_DIR: cwd },
  })
  expect(log).toContain('external etcd version')
  expect(log).not.toContain('ExternalEtcd')
})

test('10,000 objects are watched and listed in pages during splits, moves and kills', async () => {
  const { nodes, api, kubectl, restart, logged } = await startKubernetes()
  const names = numbers(10_000, 10_000).map((i) => `s${i}`)
  const since = await api.revision(SECRETS)
  const live = api.watch(SECRETS, since)
  const keyFor = (round: number) => `/registry/secrets/default/${names[(round * 1_327) % names.length]}`
  await duringFaults({ nodes, keyFor }, async () => {
    const writers = numbers(20).map(async (writer) => {
      for (const name of names.slice(writer * 500, (writer + 1) * 500)) {
        await api.create(SECRETS, name, { stringData: { text: name.repeat(100) } })
      }
    })
    await Promise.all(writers)
    const listed = await api.list(SECRETS)
    expect(listed.map(({ metadata }) => metadata.name)).toEqual(names)

    const expected = [...listed]
      .sort((a, b) => Number(a.metadata.resourceVersion) - Number(b.metadata.resourceVersion))
      .map((object) => `ADDED ${stampOf(object)}`)
    for (const events of [live, api.watch(SECRETS, since)]) {
      await eventually('all events', () => events.length >= names.length || events.at(-1)?.type === 'ERROR', 90_000)
      expect(events.find(({ type }) => type === 'ERROR')).toBeUndefined()
      expect(events.map(({ type, object }) => `${type} ${stampOf(object)}`)).toEqual(expected)
    }

    // This server fills its cache with all of them.
    await restart('')
    expect((await api.list(SECRETS)).map(stampOf)).toEqual(listed.map(stampOf))
  })
  expect(await kubectl('get secrets -o name')).toBe(names.map((name) => `secret/${name}\n`).join(''))
  expect(logged(BROKEN)).toEqual([])
})
