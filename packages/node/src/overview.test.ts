import { gzipSync } from 'node:zlib'
import type { ClusterInfo } from '@cordillera/api'
import { SeededRandom } from '@cordillera/base'
import type { Descriptor } from '@cordillera/ranges'
import { expect, test } from 'vitest'
import { DoctorInput } from './doctor/doctor-input.js'
import { describeOverview } from './overview.js'
import type { ClusterView } from './status/cluster-view.js'
import type { NodeRangeReport } from './status/range-reports.js'

test('5,000 busy ranges on nine nodes, with random keys, fit into 150 KB', () => {
  const random = new SeededRandom(1)
  const below = (limit: number): number => random.u32() % limit
  const hex = (): string => random.u32().toString(16).padStart(8, '0')
  const starts = Array.from({ length: 5_000 }, () => `orders\x00customer/${hex()}${hex()}`).sort()
  const reports = new Map<string, NodeRangeReport>()
  const descriptors = starts.map((start, i) => {
    const [rangeId, epoch] = [((i * 1_237) % 5_000) + 1, { version: 10 + below(5), confVersion: 1 + below(5) }]
    const [term, leader] = [1 + below(8), below(3)]
    const usage = { bytes: below(64 << 20), readsPerSec: below(5_000) / 100, writesPerSec: below(1_000) / 100 }
    const replicas = [0, 1, 2].map((zone) => ({ replicaId: zone + 1, nodeId: 3 * zone + below(3) + 1, type: 'voter' }))
    for (const [zone, { nodeId, replicaId }] of replicas.entries()) {
      const log = { commitIndex: 99, appliedIndex: 99 - below(2), lastIndex: 99 }
      const role = { isLeader: zone === leader, leaderlessMs: 0, term }
      reports.set(`${nodeId}/${rangeId}`, { replicaId, ...role, ...log, ...usage })
    }
    return { rangeId, start, end: starts[i + 1] ?? null, epoch, replicas } as Descriptor
  })
  const view: ClusterView = {
    clusterId: 'c',
    version: '1',
    registered: [],
    descriptors,
    reports: new Map(),
    reportOf: (nodeId, rangeId) => reports.get(`${nodeId}/${rangeId}`),
  }
  const overview = describeOverview(new DoctorInput(view, 1, 0), {} as ClusterInfo)
  expect(new Set(overview.ranges.state)).toEqual(new Set(['ok']))
  expect(gzipSync(JSON.stringify(overview)).length).toBeLessThan(150_000)
})
