import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, openSync, rmSync } from 'node:fs'
import { Agent } from 'node:https'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'
import { bin, createCerts, freePorts, tlsOptions } from '../tools/local-cluster.ts'
import { eventually } from './support/eventually.ts'
import { type SendOptions, send } from './support/http-client.ts'
import {
  composeNodes,
  type DeployedNode,
  dockerNodes,
  kubernetesNodes,
  kubernetesObjects,
  readManifest,
  systemdNodes,
} from './support/manifests.ts'
import { afterTest, scratchDirectory } from './support/scratch.ts'

/** Maps the nodes' names, ports and mounts to loopback and a scratch directory. */
async function onLoopback(nodes: readonly DeployedNode[], ports: readonly number[]) {
  const directory = scratchDirectory()
  const certs = await createCerts(join(directory, 'certs'))
  const agentOf = (name: string) =>
    new Agent({ ...tlsOptions(join(certs, name)), servername: 'localhost', keepAlive: true })
  const peers = nodes.map(({ host }, i) => [`${host}:7100`, `127.0.0.1:${ports[2 * i]}`] as const)
  return nodes.map((node, i) => {
    const [peer, http, volume] = [peers[i]![1], `127.0.0.1:${ports[2 * i + 1]}`, join(directory, node.host)]
    const changes = new Map<string, string>([
      ...peers,
      ['0.0.0.0:7100', peer],
      ['0.0.0.0:7070', http],
      [node.volume, volume],
      [node.tlsPath, join(certs, 'node')],
    ])
    const localize = (text: string): string =>
      [...changes].reduce((result, [from, to]) => result.replace(from, to), text)
    const defaults = { CORDILLERA_PEER: peer, CORDILLERA_HTTP: http, CORDILLERA_ENDPOINT: http }
    const env = { ...defaults, ...JSON.parse(localize(JSON.stringify(node.environment))) }
    const local = {
      ...node,
      volume,
      send: (path: string, options: SendOptions = {}, as = 'admin') =>
        send(`https://${http}`, path, { ...options, agent: agentOf(as) }),
      run: (args: readonly string[]) => promisify(execFile)(process.execPath, [bin, ...args], { env }),
      end: async (_signal: NodeJS.Signals): Promise<unknown> => undefined,
      async start(): Promise<void> {
        const log = openSync(`${volume}.log`, 'a')
        const child = spawn(process.execPath, [bin, ...node.args.map(localize)], {
          env,
          stdio: ['ignore', log, log, 'ipc'],
        })
        closeSync(log)
        const exited = once(child, 'exit')
        local.end = async (signal) => {
          child.kill(signal)
          return (await exited)[0]
        }
        await local.run(['wait', 'ready', '--timeout', '100s'])
      },
    }
    afterTest(async () => void (await local.end('SIGKILL')))
    return local
  })
}

async function expectWorkingCluster(nodes: Awaited<ReturnType<typeof onLoopback>>): Promise<void> {
  await Promise.all(nodes.map((node) => node.start()))
  const { send, run, hook, probes = [] } = nodes[0]!
  await send('/v1/kv/a', { method: 'PUT', body: 'deployed' })
  for (const node of nodes) expect(String((await node.send('/v1/kv/a')).body)).toBe('deployed')
  expect((await run(hook)).stdout).toBe(`${hook[1]}\n`)
  for (const { path, scheme } of probes)
    expect([scheme, (await send(path, {}, 'client')).status]).toEqual(['HTTPS', 200])
}

test('the image, the compose file and the systemd unit start working clusters', async () => {
  const ports = await freePorts(18)
  const deployments = [dockerNodes(), composeNodes(), systemdNodes()]
  await Promise.all(deployments.map(async (nodes) => expectWorkingCluster(await onLoopback(nodes, ports.splice(0, 6)))))
})

test('the StatefulSet starts a cluster that survives a lost volume', { tags: 'nightly' }, async () => {
  const pods = await onLoopback(kubernetesNodes(), await freePorts(6))
  await expectWorkingCluster(pods)
  const [first, second, third] = [pods[0]!, pods[1]!, pods[2]!]
  const headers = { host: 'cordillera-client.shop.svc.cluster.local:7070' }
  expect((await first.send('/v1/kv/a', { headers })).status).toBe(200)

  // The first pod has passed its hook.
  await expect(second.run(['wait', 'stoppable', '--timeout', '0'])).rejects.toThrow('not stoppable')

  const stopAtMs = performance.now()
  const stopped = first.end('SIGTERM')
  await eventually('the pod is unready', async () => (await first.send('/readyz')).status === 503)
  expect(await first.send('/v1/kv/a')).toMatchObject({ status: 200, headers: { connection: 'close' } })
  expect(String((await second.send('/stopz')).body)).toMatch(/node \d is stopping/)
  expect(await stopped).toBe(0)
  expect(performance.now() - stopAtMs).toBeGreaterThan(5_000)

  rmSync(first.volume, { recursive: true })
  await first.start()
  expect(String((await first.send('/v1/kv/a')).body)).toBe('deployed')

  await Promise.all([first.end('SIGKILL'), second.end('SIGKILL')])
  await eventually('the outage shows', async () => (await third.send('/readyz')).status === 503)
  expect((await third.send('/livez')).status).toBe(200)
})

test('applying the StatefulSet keeps its size, and only one service leads Prometheus to a pod', () => {
  expect(kubernetesObjects('StatefulSet')[0].spec).not.toHaveProperty('replicas')
  const ports = kubernetesObjects('Service').flatMap(({ spec }) => spec.ports)
  expect(ports.filter(({ port }) => port === 7070)).toHaveLength(1)
})

test('a drain is accepted, and cannot put two pods on one worker', () => {
  const { metadata, spec } = kubernetesObjects('StatefulSet')[0].spec.template
  expect(spec.affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution).toEqual([
    { topologyKey: 'kubernetes.io/hostname', labelSelector: { matchLabels: metadata.labels } },
  ])
  for (const volume of spec.volumes) expect(volume).not.toHaveProperty('emptyDir')
})

test('the pods for backups may reach the nodes, but are not taken for nodes', () => {
  const [{ from }] = kubernetesObjects('NetworkPolicy')[0].spec.ingress
  const [nodes, clients] = from.map(
    ({ podSelector }: { podSelector: { matchLabels: object } }) => podSelector.matchLabels,
  )
  const backup = kubernetesObjects('CronJob', 'kubernetes-backup.yaml')[0].spec.jobTemplate.spec.template
  for (const { metadata } of [backup, ...kubernetesObjects('Pod', 'kubernetes-restore.yaml')]) {
    expect(metadata.labels).toMatchObject(clients)
    expect(metadata.labels).not.toMatchObject(nodes)
  }
})

test('deleting the schedule or the pod for restores leaves the backups', () => {
  const [claim] = kubernetesObjects('PersistentVolumeClaim', 'kubernetes-backup-claim.yaml')
  for (const file of ['kubernetes-backup.yaml', 'kubernetes-restore.yaml']) {
    expect(kubernetesObjects('PersistentVolumeClaim', file)).toEqual([])
    expect(readManifest(file)).toContain(`claimName: ${claim.metadata.name} `)
  }
})

test('containers listen beyond their loopback on every port that the image exposes', () => {
  const ports = /^EXPOSE (.*)/m.exec(readManifest('Dockerfile'))![1]!.split(' ')
  for (const { args } of [...dockerNodes(), ...composeNodes(), ...kubernetesNodes()])
    expect(args.join(' ').match(/(?<==0\.0\.0\.0:)\d+/g)).toEqual(ports)
})

test('the manifests name this release', () => {
  const { version } = JSON.parse(readManifest('../package.json'))
  expect(readManifest('Dockerfile')).toContain(`ARG VERSION=${version}\n`)
  for (const name of ['kubernetes.yaml', 'kubernetes-backup.yaml', 'kubernetes-restore.yaml'])
    expect(readManifest(name)).toContain(`image: cordillera:${version}\n`)
})
