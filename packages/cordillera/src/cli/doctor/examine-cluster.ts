import {
  type Diagnosis,
  DOCTOR_ANSWER_MS,
  type Finding,
  finding,
  listIds,
  type NodeId,
  worstFirst,
} from '@cordillera/base'
import type { ApiClient } from '../http/api-client.js'

/** What `DOCTOR_ANSWER_MS` leaves of the five seconds, less the time to start and print. */
const SILENT_ANSWER_MS = 900

/** Asks one node, and then asks the nodes that it cannot hear over HTTP. */
export async function examineCluster(client: ApiClient): Promise<Diagnosis> {
  const first = await fetchDiagnosis(client, DOCTOR_ANSWER_MS)
  // Siblings share an address, and any of them may answer there.
  const addresses = [...new Set(first.silentAddresses)].filter((address) => address !== '')
  const answers = await Promise.all(
    addresses.map((address) => fetchDiagnosis(client.at(address), SILENT_ANSWER_MS).catch(() => undefined)),
  )
  const others = first.silentAddresses.map((address) => answers[addresses.indexOf(address)])
  const cutOff = first.silent.flatMap((nodeId, i) => {
    const other = others[i]
    // Another node may have taken over the address.
    const isSame = other?.checkedBy?.nodeId === nodeId && other.checkedBy.clusterId === first.checkedBy!.clusterId
    return isSame && other.silent.includes(idOf(first)) ? [other] : []
  })
  const diagnosis = cutOff.length === 0 ? first : asPartition([first, ...cutOff])
  const findings = diagnosis.findings.map((one) => {
    const i = one.code === 'NODE_DOWN' ? first.silent.indexOf(one.nodes[0]!) : -1
    const own = others[i]?.checkedBy === null ? others[i].findings[0] : undefined
    return own === undefined ? one : withOwnFinding(one, own, first.silentAddresses[i]!)
  })
  return { ...diagnosis, findings }
}

/** "Start it" is no help if the process is running, but is still starting or has an empty disk. */
function withOwnFinding(down: Finding, { title, next }: Finding, address: string): Finding {
  return { ...down, cause: `The process at its address, ${address}, reports: ${title}.`, next: `on that node: ${next}` }
}

function fetchDiagnosis(client: ApiClient, timeoutMs: number): Promise<Diagnosis> {
  return client.json('/v1/admin/doctor', { signal: AbortSignal.timeout(timeoutMs) })
}

function idOf({ checkedBy }: Diagnosis): NodeId {
  return checkedBy!.nodeId
}

/** Takes the view of the largest side, and corrects what it says about nodes that are running. */
function asPartition(views: readonly Diagnosis[]): Diagnosis {
  const largest = views.reduce((a, b) => (b.silent.length < a.silent.length ? b : a))
  const cutOff = largest.silent.filter((nodeId) => views.some(({ silent }) => !silent.includes(nodeId)))
  const isAffected = ({ nodes }: Finding): boolean => nodes.some((nodeId) => cutOff.includes(nodeId))
  const wrong = largest.findings.filter((one) => one.code === 'NODE_DOWN' && isAffected(one))
  const kept = largest.findings
    .filter((one) => !wrong.includes(one))
    .map((one) => {
      const lacksMajority = one.code === 'SYSTEM_RANGE_DOWN' || one.code === 'RANGE_NO_MAJORITY'
      const next = 'repair the link. Do not recover any range: its other replicas are still running'
      return lacksMajority && isAffected(one) ? { ...one, next } : one
    })
  const partition = finding({
    code: 'LINK_DOWN',
    severity: 'critical',
    title: `${listIds('Node', cutOff)} ${cutOff.length === 1 ? 'is' : 'are'} running, but cut off from node ${idOf(largest)}`,
    cause: 'Both sides answer over HTTP, but they do not hear each other on their peer ports.',
    next: 'check the route and the firewall between the PEER addresses in cordillera node ls, and look for handshake-refused in the logs',
    nodes: cutOff,
    since: wrong[0]?.since ?? null,
  })
  return { ...largest, findings: worstFirst([partition, ...kept]) }
}
