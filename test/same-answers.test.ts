import { randomBytes } from 'node:crypto'
import type { Info, NodeInfo, OperatorAnswerSchema, RangeInfo, RangesPage, RebalancePlan } from '@cordillera/api'
import { expect, test } from 'vitest'
import { bin, type NodeProcess } from '../tools/local-cluster.ts'
import { eventually } from './support/eventually.ts'
import { put } from './support/http-client.ts'
import { runScript } from './support/run-script.ts'
import { startCluster } from './support/scratch.ts'

type OperatorAnswer = Info<typeof OperatorAnswerSchema>

const VALUES = 20
const VALUE_BYTES = 50_000

const sum = (numbers: readonly number[]): number => numbers.reduce((a, b) => a + b, 0)

/** The cells of a table that a command has printed, without its headings and notes. */
function rowsOf(text: string): string[][] {
  const lines = text.split('\n').filter((line) => /^ *\d+ {2}/.test(line))
  return lines.map((line) => line.trim().split(/ {2,}/))
}

/** Puts questions to a cluster, through a node that stays up. */
class StatusAgreementChecker {
  readonly #gateway: NodeProcess
  readonly #processes: ReadonlyMap<number, NodeProcess>

  constructor(gateway: NodeProcess, processes: ReadonlyMap<number, NodeProcess>) {
    this.#gateway = gateway
    this.#processes = processes
  }

  command(line: string) {
    return runScript(bin, line.split(' '), { CORDILLERA_ENDPOINT: this.#gateway.url })
  }

  admin<Body>(path: string, body?: object) {
    return this.#gateway.json<Body>(`/v1/admin/${path}`, body && { method: 'POST', body: JSON.stringify(body) })
  }

  /** Runs an operator to its end. */
  async operate(path: string, body: object = {}): Promise<void> {
    let { operator } = await this.admin<OperatorAnswer>(path, body)
    while (operator.state === 'running') {
      operator = (await this.admin<OperatorAnswer>(`operators/${operator.operatorId}?wait=true&timeoutMs=1000`))
        .operator
    }
    expect(operator).toMatchObject({ state: 'done' })
  }

  async ranges(query = ''): Promise<readonly RangeInfo[]> {
    return (await this.admin<RangesPage>(`ranges${query}`)).ranges
  }

  /** The sources are not read at one instant, so this asks again until nothing moves between them. */
  async expectAgreement(unlessLive: Readonly<Record<number, NodeInfo['state']>>): Promise<void> {
    await eventually('all answers agree', async () => {
      const { nodes } = await this.#gateway.json('/v1/admin/nodes')
      for (const { nodeId, state } of nodes) expect(state).toBe(unlessLive[nodeId] ?? 'live')
      const members = nodes.filter(({ state }) => state !== 'decommissioned')
      const ranges = await this.ranges()
      await this.#compareApi(members, ranges)
      await this.#compareMetrics(members)
      await this.#compareCommands(nodes, members, ranges)
      return true
    })
  }

  async #compareApi(members: readonly NodeInfo[], ranges: readonly RangeInfo[]): Promise<void> {
    expect(await this.#gateway.json('/v1/admin/cluster')).toMatchObject({
      nodeCount: members.length,
      rangeCount: ranges.length,
    })
    expect((await this.#gateway.json('/v1/admin/rebalance')).nodes).toMatchObject(
      members.map(({ nodeId, state, replicas, leaders }) => ({ nodeId, state, now: { replicas, leaders } })),
    )
    for (const { nodeId, replicas, leaders } of members) {
      expect(ranges.filter((range) => range.replicas.some((one) => one.nodeId === nodeId))).toHaveLength(replicas)
      expect(ranges.filter(({ leader }) => leader === nodeId)).toHaveLength(leaders)
    }
  }

  async #compareMetrics(members: readonly NodeInfo[]): Promise<void> {
    const live = members.filter(({ state }) => state === 'live')
    for (const { nodeId, replicas, leaders, bytes } of live) {
      const metrics = await this.#processes.get(nodeId)!.metrics()
      expect(metrics.get('cordillera_replicas')).toBe(replicas)
      expect(metrics.get('cordillera_leaders')).toBe(leaders)
      expect(metrics.get('cordillera_links_down')).toBe(members.length - live.length)
      expect(Math.abs(metrics.get('cordillera_store_data_bytes')! - bytes)).toBeLessThan(VALUE_BYTES)
    }
  }

  async #compareCommands(nodes: readonly NodeInfo[], members: readonly NodeInfo[], ranges: readonly RangeInfo[]) {
    const printed = async (line: string) => (await this.command(line)).out
    const [nodeList, rebalance, status, rangeList] = await Promise.all([
      printed('node ls'),
      printed('rebalance status'),
      printed('status'),
      printed('range ls'),
    ])
    const statesIn = (text: string) => rowsOf(text).map(([, state]) => state)
    expect(statesIn(nodeList)).toEqual(nodes.map(({ state }) => state))
    expect(statesIn(rebalance)).toEqual(members.map(({ state }) => state))
    expect(status).toMatch(new RegExp(`^nodes +${members.length}\\nranges +${ranges.length}$`, 'm'))
    const listed = rowsOf(rangeList).map((row) => [Number(row[0]), row.includes('∞')])
    expect(listed).toEqual(ranges.map((range) => [range.rangeId, range === ranges.at(-1)]))
  }
}

test('the command line, the admin API and the metrics give the same answers', async () => {
  const cluster = await startCluster({ nodes: 4, initialRanges: 1 })
  const processes = new Map<number, NodeProcess>()
  for (const node of cluster.nodes) processes.set(await node.nodeId(), node)
  const gateway = processes.get(1)!
  const ask = new StatusAgreementChecker(gateway, processes)
  await ask.admin('rebalance/pause', {})

  // A split shows in the very next plan.
  await ask.operate('ranges/2/split', { key: 'a' })
  const planned = (await ask.admin<RebalancePlan>('rebalance/plan', { add: 1 })).nodes
  const listed = (await ask.ranges()).flatMap(({ replicas }) => replicas)
  expect(sum(planned.map(({ now }) => now.replicas))).toBe(listed.length)
  const { rangeId, replicas } = (await ask.ranges('?key=a'))[0]!
  await ask.operate(`ranges/${rangeId}/split?keyspace=other`, { key: 'm' })
  expect((await ask.command('range ls')).out).toContain(' m in other ')

  // A range that leaves a node and returns counts once.
  for (let i = 0; i < VALUES; i++) await put(gateway.url, `a${i}`, randomBytes(VALUE_BYTES / 2).toString('hex'))
  const home = replicas[0]!.nodeId
  const away = [...processes.keys()].find((id) => replicas.every(({ nodeId }) => nodeId !== id))
  expect(await ask.command(`compact --node ${home}`)).toMatchObject({ code: 0 })
  await ask.operate(`ranges/${rangeId}/replicas`, { add: away, remove: home })
  await ask.expectAgreement({})
  await ask.operate(`ranges/${rangeId}/replicas`, { add: home, remove: away })
  await eventually('the range counts once', async () => {
    expect((await gateway.json(`/v1/admin/nodes/${home}`)).nodes[0]!.bytes / (VALUES * VALUE_BYTES)).toBeCloseTo(1, 0)
    return true
  })

  // A decommission shows as soon as it is done.
  await ask.operate('nodes/4/decommission')
  expect((await gateway.json('/v1/admin/nodes/4')).nodes).toMatchObject([{ state: 'decommissioned' }])
  await processes.get(4)!.kill()
  await ask.expectAgreement({ 4: 'decommissioned' })

  await processes.get(3)!.kill()
  await ask.expectAgreement({ 3: 'down', 4: 'decommissioned' })

  await processes.get(2)!.kill()
  await eventually('no range has a majority', async () => {
    const lost = (await gateway.json('/v1/admin/recovery')).ranges
    return lost.filter(({ fingerprint }) => fingerprint).length === (await ask.ranges()).length
  })
  expect(await ask.command('range recover --all --unsafe --yes')).toMatchObject({
    code: 0,
    err: expect.stringContaining('Unreachable: nodes 2, 3.'),
  })
  const { findings } = await gateway.json('/v1/admin/cluster')
  const advice = findings.filter(({ code }) => code === 'NODE_DOWN').map(({ next }) => next.split(' ')[0])
  expect(advice).toEqual(['replace', 'replace'])
  expect((await ask.command('doctor')).out).toMatch(/given up node 2.*given up node 3/s)
  await ask.expectAgreement({ 2: 'down', 3: 'down', 4: 'decommissioned' })
})
