import { copyFileSync, writeFileSync } from 'node:fs'
import { Agent } from 'node:https'
import { join } from 'node:path'
import type { NodeInfo, RangeInfo } from '@cordillera/api'
import { expect, test } from 'vitest'
import { bin, freePorts, tlsOptions } from '../../tools/local-cluster.ts'
import { startControlPlane } from '../support/control-plane.ts'
import { eventually } from '../support/eventually.ts'
import { FakeKubelet, podAddress } from '../support/fake-kubelet.ts'
import { send } from '../support/http-client.ts'
import { deployPath, guideBlocks } from '../support/manifests.ts'
import { shell, startProgram } from '../support/programs.ts'
import { afterTest, scratchDirectory } from '../support/scratch.ts'

const MOVES_MS = 120_000
/** `kubectl exec POD -- cordillera …` would need a real kubelet. */
const FUNCTIONS = `
  cordillera() { node '${bin}' "$@"; }
  kubectl() { if [ "$1" = exec ]; then sh "$2.sh" "\${@:5}"; else command kubectl "$@"; fi; }
`

/** Follows the guide's first steps. Counts the majorities that each stopping pod takes away. */
async function deploy() {
  const directory = scratchDirectory()
  for (const name of ['kubernetes.yaml', 'alerts.yaml']) copyFileSync(deployPath(name), join(directory, name))
  const apiUrl = await startControlPlane(directory)
  const env = { ...process.env, HOME: directory, KUBECONFIG: 'kubeconfig' }
  const run = (script: string) => shell(FUNCTIONS + script, { cwd: directory, env })
  const follow = (heading: string) => run(guideBlocks('deploying.md', heading)[0]!)

  /** For each range, the ordinals of the pods that vote in it. */
  async function voters(asked = 0): Promise<number[][]> {
    const agent = new Agent({ ...tlsOptions(join(directory, 'certs/admin')), servername: 'localhost' })
    const list = async (name: string) =>
      JSON.parse(String((await send(`https://${podAddress(asked)}:7070`, `/v1/admin/${name}`, { agent })).body))[name]
    const [nodes, ranges]: [NodeInfo[], RangeInfo[]] = await Promise.all([list('nodes'), list('ranges')])
    const ordinals = new Map(nodes.map(({ nodeId, peerAddress }) => [nodeId, Number(/\d+/.exec(peerAddress))]))
    return ranges.map(({ replicas }) =>
      replicas.filter(({ type }) => type !== 'learner').map(({ nodeId }) => ordinals.get(nodeId)!),
    )
  }

  const lostMajorities: number[] = []
  const isLost = (pods: number[]): boolean => 2 * pods.filter((pod) => kubelet.serving.has(pod)).length <= pods.length
  const beforeStop = async (ordinal: number) => void lostMajorities.push((await voters(ordinal)).filter(isLost).length)
  const kubelet = new FakeKubelet({ apiUrl, directory, beforeStop })
  afterTest(() => kubelet.close())
  await follow('Kubernetes')
  const command = (args: string) => run(`kubectl exec cordillera-0 -- cordillera ${args}`)
  await command('kv put a deployed')
  return { directory, apiUrl, run, follow, command, voters, lostMajorities }
}

test('Prometheus scrapes each pod once, an upgrade keeps every majority, and a shutdown the data', async () => {
  const { directory, apiUrl, run, follow, command, lostMajorities } = await deploy()
  const [login, config, discovery] = guideBlocks('monitoring.md', 'Metrics, alerts and dashboard')
  await run(login!.replace(/^cordillera/gm, 'kubectl exec cordillera-0 -- cordillera'))
  const fromOutside = discovery!.replace('- role: pod', `$&\n        api_server: ${apiUrl}`)
  const scraping = config!.replace(/ +static_configs.*/s, fromOutside)
  writeFileSync(join(directory, 'prometheus.yml'), `global: { scrape_interval: 5s }\n${scraping}`)
  const address = `127.0.0.1:${await freePorts(1)}`
  const flags = ['--config.file=prometheus.yml', '--storage.tsdb.path=metrics', `--web.listen-address=${address}`]
  await startProgram(directory, 'prometheus', flags)

  await run("sed -i 's/image: .*/image: cordillera:next/' kubernetes.yaml")
  await follow('Upgrade')
  expect(lostMajorities).toEqual([0, 0, 0])
  await eventually('three healthy targets', async () => {
    const { data } = JSON.parse(String((await send(`http://${address}`, '/api/v1/targets')).body))
    expect(data.activeTargets).toMatchObject(Array(3).fill({ health: 'up' }))
    return true
  })

  await follow('Shut the cluster down')
  await run(
    guideBlocks('deploying.md', 'Kubernetes')[0]!
      .match(/^kubectl (?:apply|scale|rollout).*/gm)!
      .join('\n'),
  )
  expect((await command('kv get a')).trim()).toBe('deployed')
})

test('scaling keeps every majority, even if two pods are deleted by mistake', async () => {
  const { run, follow, command, voters, lostMajorities } = await deploy()
  await follow('Add nodes')
  expect(await run('kubectl apply -f kubernetes.yaml; kubectl get statefulset')).toContain('5/5')

  const needsOneOfThem = (pods: number[]) => pods.length === 3 && pods.includes(3) && pods.includes(4)
  await eventually('the new pods share a range', async () => (await voters()).some(needsOneOfThem), MOVES_MS)
  await command('settings set deadNodeAfterMs=10000')
  await run('kubectl scale statefulset/cordillera --replicas=3')
  await eventually('both pods stop', () => lostMajorities.length === 2, MOVES_MS)
  expect(lostMajorities).toEqual([0, 0])
  await run('kubectl wait --for=delete pod/cordillera-3 pod/cordillera-4')

  await follow('Add nodes')
  await follow('Remove a node')
  await follow('Remove a node')
  expect(lostMajorities).toEqual([0, 0, 0, 0])
  for (const pods of await voters()) expect(pods.sort()).toEqual([0, 1, 2])
  expect((await run('kubectl get pvc -o name')).match(/\d/g)).toEqual(['0', '1', '2'])
  expect((await command('kv get a')).trim()).toBe('deployed')
})
