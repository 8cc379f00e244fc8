import { type NodeId, silentLogger } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { expect, test } from 'vitest'
import type { DoctorInput } from '../doctor/doctor-input.js'
import { checkNetwork } from '../doctor/network-checks.js'
import { LinkMonitor, type LinkMonitorDeps, SAMPLES } from './link-monitor.js'

const NODES = [1, 2, 3]

/**
 * All links carry data. On those of node 1, one ping of each second is late, and another is on
 * time. `utilizations` says how full each node finds its own link.
 */
async function judge(utilizations: readonly number[]) {
  const handlers = new Map<NodeId, (request: unknown, from: NodeId) => unknown>()
  const blamed = new Set<NodeId>()
  const monitors = NODES.map((self) => {
    const rpc = {
      self,
      handle: (_call: unknown, handler: (request: unknown, from: NodeId) => unknown) => handlers.set(self, handler),
      tryCall: async (node: NodeId, _call: unknown, request: unknown) => handlers.get(node)!(request, self),
    }
    const links = {
      takeSample: (node: NodeId) => ({ bytes: 1e6, leastMs: 1, mostMs: node === 1 || self === 1 ? 250 : 1 }),
      roundTripMs: () => 1,
      isRelayed: () => false,
      stuckLinks: () => 0,
      setLag() {},
    }
    const onFlapping = (nodes: readonly NodeId[]): void => {
      for (const node of nodes) blamed.add(node)
    }
    const deps = {
      rpc,
      links,
      clock: new ManualClock(),
      logger: silentLogger,
      nodes: () => NODES,
      members: { registered: () => [], machineOf: (node: NodeId) => node },
      load: { total: { readBytesPerSec: 0 } },
      resources: { utilization: { link: utilizations[self - 1] } },
      storeMonitor: { flappingHoldMs: 60_000, onFlapping },
    }
    return new LinkMonitor(deps as unknown as LinkMonitorDeps, () => ({ isBusy: false, lagMs: 0, isOverloaded: false }))
  })
  for (let second = 0; second < SAMPLES; second++) {
    for (const monitor of monitors) monitor.onSecond()
    await Promise.resolve()
  }
  const reports = monitors.map((monitor, at) => {
    const { busySeconds, queuedSeconds } = monitor
    return { nodeId: at + 1, healthStats: { links: monitor.report(), busySeconds, queuedSeconds } }
  })
  const view = { reports: new Map(reports.map((report) => [report.nodeId, report])) }
  const input = { reports, view, machineOf: (node: NodeId) => node } as unknown as DoctorInput
  return { blamed: [...blamed], codes: Array.from(checkNetwork(input), ({ code }) => code) }
}

test('late pings count as loss if no link has a queue', async () => {
  expect(await judge([0.1, 0.1, 0.1])).toEqual({ blamed: [1], codes: ['LINK_UNSTABLE'] })
})

test.each([
  ['its own link', [0.4, 0, 0]],
  ['the links of its peers', [0, 0.4, 0.4]],
])('a node is not blamed for pings that a queue on %s delays', async (_, utilizations) => {
  expect(await judge(utilizations)).toEqual({ blamed: [], codes: [] })
})
