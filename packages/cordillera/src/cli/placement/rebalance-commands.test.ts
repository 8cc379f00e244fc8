import type { RebalanceStatus } from '@cordillera/api'
import { afterAll, beforeAll, beforeEach, expect, it } from 'vitest'
import { FakeNode, json, problem } from '../../testing/fake-node.js'
import { type CommandIo, outputOf } from '../command-context.js'
import { progressBar } from '../output/progress-lines.js'

const node = new FakeNode()
beforeAll(() => node.listen())
afterAll(() => node.close())
beforeEach(() => node.forget())

const MIB = 2 ** 20
const holdings = (replicas: number) => ({ replicas, leaders: 2, bytes: replicas * MIB, diskFill: null, load: 0.4 })
const busy: RebalanceStatus = {
  balanced: false,
  pause: null,
  bottleneck: null,
  nodes: [
    { nodeId: 1, state: 'live', locality: '', weight: 1, now: holdings(6), target: holdings(9) },
    { nodeId: 2, state: 'decommissioning', locality: '', weight: 1, now: holdings(3), target: holdings(0) },
  ],
  loadResources: ['link'],
  copies: [],
  bytesPerSecMax: MIB,
  moves: 3,
  bytes: 3 * MIB,
  transfers: 0,
  durationMsMin: 30_000,
  isComplete: true,
  blockers: [],
  movesDone: 1,
  bytesDone: MIB,
  percentDone: 25,
  stalledMs: 0,
}
const blockers = [{ code: 'node-down', detail: 'node 3 is down' }]

it('rebalance status shows the work, the blockers and the targets', async () => {
  const status = { ...busy, pause: { until: 'noon' }, blockers }
  node.answer = json(status)
  const { out } = await node.run(['rebalance', 'status'])
  expect(out).toMatch(/^BALANCED +no\npaused +until noon\n.*\nleft +3 moves \(3 MiB\)\n.*at least 30 s, /)
  expect(out).toMatch(/\nnode-down: node 3 is down\n.* 1 +live +6 -> 9 +2 +6 MiB -> 9 MiB +40 %\n/s)
  expect(out).toContain('LOAD is the use of the link. The mean of the nodes is 100 %.')
  expect(JSON.parse((await node.run(['rebalance', 'status', '--json'])).out)).toEqual(status)
  expect((await node.run(['rebalance', 'status', '--json', '-o', 'table'])).err).toContain('CONFIG_INVALID')
})

it('rebalance plan sends the weight of added nodes, and shows weights other than 1', async () => {
  node.answer = json({ ...busy, feasible: true, nodes: [{ ...busy.nodes[0], weight: 0.5 }] })
  const { out } = await node.run('rebalance plan --add 1 --weight 0.5'.split(' '))
  expect(JSON.parse(node.received.at(-1)!.body)).toEqual({ add: 1, weight: 0.5 })
  expect(out).toMatch(/STATE +WEIGHT .* 1 +live +0\.5 .*the link per unit of weight/s)
})

it('rebalance status names the bottleneck of a balanced cluster too', async () => {
  node.answer = json({ ...busy, balanced: true, bottleneck: { detail: 'a link is full', advice: 'add nodes' } })
  const { out } = await node.run(['rebalance', 'status'])
  expect(out).toMatch(/^BALANCED +yes\n.*bottleneck +a link is full\nwhat helps +add nodes\n/s)
})

it('rebalance plan sends the change, and exits with 2 if it cannot work', async () => {
  const components = { schemas: { ClusterSettings: { properties: { replicas: { type: 'integer' } } } } }
  node.answer = json({ ...busy, feasible: false, blockers, components })
  const { status, out } = await node.run('rebalance plan --add 2 --remove 1 --remove 3 --set replicas=5'.split(' '))
  expect(JSON.parse(node.received.at(-1)!.body)).toEqual({ add: 2, remove: [1, 3], set: { replicas: 5 } })
  expect([status, out]).toEqual([2, expect.stringMatching(/^FEASIBLE +no\n\nnode-down: /)])
  expect((await node.run(['rebalance', 'plan', '--remove', 'x'])).err).toMatch(/CONFIG_INVALID: --remove/)
})

it.each([
  [{ moves: 0, bytes: 0 }, 'nothing to move'],
  [{ moves: 0, bytes: 0, transfers: 1 }, '1 leader transfer'],
  [{ moves: 2, bytes: 900 }, '2 moves'],
])('rebalance plan prints no zeros, and no time of a moment: %j', async (work, text) => {
  node.answer = json({ ...busy, feasible: true, durationMsMin: 1_998, ...work })
  expect((await node.run(['rebalance', 'plan'])).out).toMatch(new RegExp(`^FEASIBLE +yes\\nwork +${text}\\n\\nNODE`))
})

it('rebalance pause sends its duration, and resume ends it', async () => {
  node.answer = json({ pause: { until: 'noon' } })
  expect((await node.run(['rebalance', 'pause', '--for', '1h'])).out).toBe('rebalancing is paused until noon\n')
  expect(JSON.parse(node.received.at(-1)!.body)).toEqual({ durationMs: 3_600_000 })
  expect((await node.run(['rebalance', 'pause', '--for', 'lunch'])).err).toMatch(/CONFIG_INVALID: --for/)
  node.answer = json({ pause: null })
  expect((await node.run(['rebalance', 'resume'])).out).toBe('rebalancing is on\n')
})

it('wait balanced reports progress, and outlasts a move of the driver', async () => {
  const answers = [json(busy), problem(503, 'UNAVAILABLE'), json({ ...busy, balanced: true })]
  node.answer = (res, req) => answers.shift()!(res, req)
  expect(await node.run(['wait', 'balanced'])).toEqual({
    status: 0,
    out: 'balanced\n',
    err: '25 %, 3 moves (3 MiB) left, at least 30 s\ncannot tell whether the cluster is balanced: the detail\n',
  })
})

it('wait balanced names the blockers when it gives up', async () => {
  node.answer = json({ ...busy, blockers })
  const { status, err } = await node.run(['wait', 'balanced', '--timeout', '0', '--json'])
  expect([status, err]).toEqual([
    1,
    'cordillera: the cluster is not balanced: 3 moves (3 MiB) left, at least 30 s; node 3 is down\n',
  ])
})

it('without a terminal, the bar repeats neither a line nor a note, and never goes back', () => {
  let [err, nowMs] = ['', 0]
  const io = { err: (text: string) => (err += text) } as unknown as CommandIo
  const bar = progressBar(outputOf(io, false), () => nowMs)
  for (const [left, ...notes] of [[4, 'slow'], [4], [4, 'slow'], [1], [2]] as const) {
    nowMs += 60_000
    bar.note(...notes)
    bar.update(`${left} left`, left)
  }
  expect(err).toBe('slow\n0 %, 4 left\n75 %, 1 left\n75 %, 2 left\n')
})

it.each([
  ['the replicas that are left', json(busy), '0 %, 3 replicas left\n'],
  ['only its step while there is no status', problem(503, 'UNAVAILABLE'), 'operator 7 (decommission): begun\n'],
])('a decommission shows %s', async (_, status, err) => {
  const operator = { operatorId: 7, kind: 'decommission', nodeId: 2, state: 'running', step: 'begun' }
  const answers = [json({ operator }), status, json({ operator: { ...operator, state: 'done' } })]
  node.answer = (res, req) => answers.shift()!(res, req)
  expect(await node.run(['node', 'decommission', '2'])).toMatchObject({ status: 0, err })
})

it('on a terminal, the bar fits its line, prints a note once, and leaves nothing behind', () => {
  let err = ''
  const clearErrLine = () => (err += '\r\x1b[K')
  const io = { err: (text: string) => (err += text), errColumns: () => 32, clearErrLine } as unknown as CommandIo
  const bar = progressBar(outputOf(io, false))
  for (const left of [4, 1]) {
    bar.note('slow')
    bar.update('a long text', left)
  }
  bar.clear()
  expect(err.split('\r\x1b[K')).toEqual([
    'slow\n[....................] 0 %, a l',
    '[###############.....] 75 %, a ',
    '',
  ])
})
