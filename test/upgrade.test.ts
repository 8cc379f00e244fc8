import { execFile } from 'node:child_process'
import { readdirSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'
import { bin, type NodeProcess } from '../tools/local-cluster.ts'
import { eventually } from './support/eventually.ts'
import { startCluster } from './support/scratch.ts'
import { startClient } from './support/upgrade-load.ts'

const THIS_RELEASE: string[] = []
const NEXT_RELEASE = ['--import', new URL('support/next-release.ts', import.meta.url).href]

/** Leaves out `run/`, where a refused start notes its error for `doctor`. */
function changeTimes(path: string): string[] {
  return readdirSync(path, { recursive: true, encoding: 'utf8' })
    .filter((name) => !name.startsWith('run'))
    .map((name) => `${name} ${statSync(join(path, name)).mtimeMs}`)
}

test('three nodes are upgraded one by one, and no client of either release sees a failure', async () => {
  const { nodes } = await startCluster({ initialRanges: 4 })
  const [first, second, third] = nodes as [NodeProcess, NodeProcess, NodeProcess]
  const clients = [startClient(nodes, THIS_RELEASE), startClient(nodes, NEXT_RELEASE)]
  const clientsGoOn = () => Promise.all(clients.map((goesOn) => goesOn()))
  const upgrade = async (command: string): Promise<string> =>
    (await promisify(execFile)(process.execPath, [bin, 'upgrade', command, '--endpoint', first.url])).stdout

  async function restart(node: NodeProcess, release: string[]): Promise<void> {
    const id = await node.nodeId()
    await eventually(`${node.name} can stop`, async () => (await node.json('/v1/admin/upgrade')).nodes[id - 1]!.canStop)
    expect((await node.stop()).code).toBe(0)
    node.runtimeFlags = release
    node.start()
    await node.waitUntilReady()
    await clientsGoOn()
  }

  await clientsGoOn()
  await restart(first, NEXT_RELEASE)
  await restart(first, THIS_RELEASE)
  await restart(first, NEXT_RELEASE)
  await restart(second, NEXT_RELEASE)
  expect(await upgrade('hold')).toMatch(
    /→ 99\.0\.0-dev: 2 of 3 nodes are done.*Upgrades are held.*CLIENTS.* 1 {2}99\.0\.0/s,
  )
  await expect(upgrade('finalize')).rejects.toThrow(`node ${await third.nodeId()} still runs`)
  await restart(third, NEXT_RELEASE)
  expect(await upgrade('status')).toContain('Each node can still go back')
  expect(await upgrade('finalize')).toContain('Protocol 255 is finalized')
  clients.push(startClient(nodes, THIS_RELEASE))
  await clientsGoOn()
  for (const node of nodes) expect((await node.metrics()).get('cordillera_protocol')).toBe(255)

  await third.stop()
  const before = changeTimes(third.dataPath)
  third.runtimeFlags = THIS_RELEASE
  third.start()
  await expect(third.waitUntilReady()).rejects.toThrow('Start 99.0.0-dev')
  expect(changeTimes(third.dataPath)).toEqual(before)
  third.runtimeFlags = NEXT_RELEASE
  third.start()
  await third.waitUntilReady()
  await clientsGoOn()
}, 180_000)
