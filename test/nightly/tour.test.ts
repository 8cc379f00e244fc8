import { spawn } from 'node:child_process'
import { createRequire } from 'node:module'
import { text } from 'node:stream/consumers'
import type { ClusterSettings, DemoState, Heat, MetricHistory, Overview, Traffic } from '@cordillera/api'
import { expect, test } from 'vitest'
import { demoFlags, startDemo } from '../support/demo.ts'
import { eventually } from '../support/eventually.ts'
import { afterTest } from '../support/scratch.ts'

async function ask<T = DemoState>(url: string, path: string, method = 'GET'): Promise<T> {
  const answer = await fetch(url + path, { method })
  const body = await answer.json()
  if (!answer.ok) throw new Error(`${method} ${path}: ${JSON.stringify(body)}`)
  return body as T
}

function untilState(url: string, what: string, holds: (state: DemoState) => boolean): Promise<DemoState> {
  const look = async () => {
    const state = await ask(url, '/demo/state')
    return holds(state) && state
  }
  return eventually(what, look, 200_000)
}

const settingsAt = (url: string) => ask<ClusterSettings>(url, '/v1/admin/settings')

test('the tour ends with more ranges, four live nodes and no lost write', { timeout: 400_000 }, async () => {
  const flags = await demoFlags(4)
  const demo = await startDemo(flags)
  const { url } = demo
  const settings = await settingsAt(url)
  expect((await ask(url, '/demo/state')).tour.state).toBe('waiting')
  await ask(url, '/demo/tour/start', 'POST')

  await untilState(url, 'the tour kills a node', ({ nodes, tour }) => {
    return tour.state !== 'running' || nodes.some(({ state }) => state === 'down')
  })
  expect((await ask<Overview>(url, '/v1/admin/overview')).nodes).toHaveLength(4)
  const { tour, check, load } = await untilState(url, 'the tour ends', ({ tour }) => tour.state !== 'running')
  expect(tour).toMatchObject({ state: 'done', error: null })
  expect(check).toMatchObject({ state: 'done', checkedWrites: load.acknowledgedWrites, lostWrites: 0 })
  expect(check!.checkedWrites).toBeGreaterThan(3_072)
  const { nodes, ranges } = await ask<Overview>(url, '/v1/admin/overview')
  expect(nodes.map(({ state }) => state)).toEqual(['live', 'live', 'live', 'live'])
  expect(ranges.rangeId.length).toBeGreaterThan(12)
  expect(await settingsAt(url)).toEqual(settings)
  expect(await ask(url, '/v1/admin/settings/chosen')).toEqual({})
  const heat = await ask<Heat>(url, '/v1/admin/heat')
  expect(heat.readsPerSec.flat().some((rate) => rate !== null && rate > 0)).toBe(true)
  const { series } = await ask<MetricHistory>(url, '/v1/admin/metrics?node=4&names=cordillera_leaders')
  expect(series.map(({ name }) => name)).toEqual(['cordillera_leaders'])

  // Ctrl-C during a tour restores the settings too, and the next start has all four nodes.
  await ask(url, '/demo/tour/start', 'POST')
  await eventually('the tour changes the settings', async () => (await settingsAt(url)).rangeMergeBytes === 0)
  expect(await demo.interrupt()).toBe(0)
  expect(demo.printed()).not.toContain('could not restore')
  const again = await startDemo(flags)
  expect(await settingsAt(url)).toEqual(settings)
  const state = await ask(url, '/demo/state')
  expect([state.tour.state, state.nodes.length]).toEqual(['idle', 4])
  expect(await again.interrupt()).toBe(0)
})

test('the console port names the dead nodes without a majority, and starts them again', async () => {
  const demo = await startDemo(await demoFlags(3))
  const { url } = demo
  for (const nodeId of [1, 2]) await ask(url, `/demo/nodes/${nodeId}/kill`, 'POST')
  const { nodes, ranges } = await eventually('the overview has the finding', async () => {
    const overview = await ask<Overview>(url, '/v1/admin/overview')
    return overview.cluster.findings[0]?.code === 'SYSTEM_RANGE_DOWN' && overview
  })
  expect(nodes.map(({ state }) => state)).toEqual(['down', 'down', 'live'])
  expect(new Set(ranges.state)).toEqual(new Set(['no-majority']))
  expect((await ask<Heat>(url, '/v1/admin/heat')).silent).toEqual([1, 2])

  await ask(url, '/demo/nodes/3/kill', 'POST')
  await untilState(url, 'all nodes are down', ({ nodes }) => nodes.every(({ state }) => state === 'down'))
  expect((await fetch(`${url}/v1/admin/overview`)).status).toBe(503)
  for (const nodeId of [1, 2, 3]) await ask(url, `/demo/nodes/${nodeId}/start`, 'POST')
  await untilState(url, 'all nodes run', ({ nodes }) => nodes.every(({ state }) => state === 'running'))
  expect((await fetch(`${url}/v1/kv/a`, { method: 'PUT', body: 'b' })).status).toBe(204)
  expect(await demo.interrupt()).toBe(0)
})

test('with eager splits under autocannon, all nodes lead and no put fails', { timeout: 300_000 }, async () => {
  const demo = await startDemo(await demoFlags(4))
  const { url } = demo
  await fetch(`${url}/v1/admin/settings`, { method: 'PUT', body: JSON.stringify({ rangeSplitEagerly: true }) })
  const args = /npx autocannon (.*)/.exec(demo.printed())![1]!.replaceAll("'", '').split(' ')
  const load = spawn(process.execPath, [createRequire(import.meta.url).resolve('autocannon'), '--json', ...args])
  afterTest(() => void load.kill('SIGKILL'))
  const result = text(load.stdout)
  const untilLeaders = (count: number) => {
    const look = async () => {
      const { leader, writesPerSec } = (await ask<Overview>(url, '/v1/admin/overview')).ranges
      const total = writesPerSec.reduce<number>((sum, rate) => sum + (rate ?? 0), 0)
      return new Set(leader.filter((_, i) => i > 0 && (writesPerSec[i] ?? 0) > total / 20)).size === count
    }
    return eventually(`${count} nodes lead writes`, look, 120_000)
  }
  await untilLeaders(3)
  await ask(url, '/demo/nodes', 'POST')
  await untilLeaders(4)
  expect(JSON.parse(await result)).toMatchObject({ non2xx: 0, errors: 0 })
  const { samples } = await ask<Traffic>(url, '/v1/admin/traffic')
  expect(samples.some(({ writesPerSec, p99Ms }) => writesPerSec > 0 && p99Ms !== null)).toBe(true)
  expect(samples.filter(({ errorsPerSec }) => errorsPerSec > 0)).toEqual([])
  expect(await demo.interrupt()).toBe(0)
})

test('the demo starts again after a decommission, and the tour replaces that node', async () => {
  const flags = await demoFlags(5)
  const first = await startDemo([...flags, '--nodes', '4'])
  const { url } = first
  const { nodeId } = (await ask(url, '/demo/state')).nodes.at(-1)!
  const removal = await ask(url, `/v1/admin/nodes/${nodeId}/decommission?wait=true&timeoutMs=60000`, 'POST')
  expect(removal).toMatchObject({ operator: { state: 'done' } })
  expect(await first.interrupt()).toBe(0)

  const second = await startDemo(flags)
  await ask(url, '/demo/tour/start', 'POST')
  const { tour, nodes } = await untilState(url, 'the tour ends', ({ tour }) => tour.state !== 'running')
  expect([tour.error, nodes.map(({ state }) => state)]).toEqual([null, Array(5).fill('running')])
  expect(await second.interrupt()).toBe(0)
})
