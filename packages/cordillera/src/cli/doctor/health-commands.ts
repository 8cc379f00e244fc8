import type { ClusterInfo } from '@cordillera/api'
import { type Finding, ignoreCoded, loadLazily, problemSummary } from '@cordillera/base'
import { type CommandContext, ExitStatus } from '../command-context.js'
import { withRemedy } from '../http/api-client.js'
import { formatFields } from '../output/table.js'
import { RUNBOOK } from '../package-files.js'
import { examineCluster } from './examine-cluster.js'
import { formatDiagnosis, formatFindings } from './format-diagnosis.js'

/** Twice a request's default timeout, so that a running node can report its own error first. */
const STATUS_TIMEOUT_MS = 10_000
const ANOTHER_WAY = 'ask another node with --endpoint, or run cordillera doctor --data DIR on its machine'

export async function runDoctor({ client, print, flags }: CommandContext): Promise<void> {
  const diagnosis =
    typeof flags.data === 'string'
      ? await (await loadLazily(() => import('./examine-directory.js'))).examineDirectory(flags.data, client)
      : await withRemedy(ANOTHER_WAY, () => examineCluster(client), 'UNAVAILABLE')
  const hint = diagnosis.findings.length === 0 ? '' : `\nEach finding has a section in ${RUNBOOK}\n`
  print(diagnosis, formatDiagnosis(diagnosis) + hint)
  exitBy(diagnosis.findings)
}

export async function showStatus({ client, print }: CommandContext): Promise<void> {
  const request = { signal: AbortSignal.timeout(STATUS_TIMEOUT_MS) }
  let info = await client.json<ClusterInfo>('/v1/admin/cluster', request)
  // A node cannot tell a partition from dead peers, but `doctor` can.
  if (info.findings?.some(({ code }) => code === 'NODE_DOWN')) {
    const { findings } = (await examineCluster(client).catch(ignoreCoded)) ?? info
    const health = problemSummary(findings)
    if (health !== undefined) info = { ...info, health, findings }
  }
  const { clusterId: cluster, version, nodeCount: nodes, rangeCount: ranges, healthy, health, findings = [] } = info
  const fields = { cluster, version, nodes, processes: info.processCount, ranges, healthy, health }
  print(info, formatFields(['CLUSTER', ''], fields) + (findings.length === 0 ? '' : `\n${formatFindings(findings)}`))
  exitBy(findings)
}

function exitBy([worst]: readonly Finding[]): void {
  if (worst?.severity === 'critical') throw new ExitStatus(3)
  if (worst?.severity === 'warning') throw new ExitStatus(2)
}
