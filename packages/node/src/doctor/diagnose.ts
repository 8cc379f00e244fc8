import { type Diagnosis, type Finding, type LeaderChange, type NodeId, worstFirst } from '@cordillera/base'
import { ELECTIONS_WINDOW_MS } from '@cordillera/replicas'
import { lastBackupOf } from '../status/cluster-view.js'
import { checkBackup, checkFollows } from './backup-check.js'
import { checkBottleneck } from './bottleneck-check.js'
import { checkContention } from './contention-check.js'
import { checkDiskSlowdowns, checkDiskSpace, checkDiskSpeed, checkLaggingDisks, checkLastExits } from './disk-checks.js'
import type { DoctorInput } from './doctor-input.js'
import { checkMajorities } from './majority-check.js'
import { checkMemory } from './memory-checks.js'
import { mergeSiblings } from './merge-siblings.js'
import { checkLookUps, checkNetwork, checkRelayedClients } from './network-checks.js'
import {
  checkClocks,
  checkClusterTime,
  checkLinks,
  checkLoad,
  checkSilentNodes,
  checkSnapshots,
} from './node-checks.js'
import {
  checkDamageHistory,
  checkFailures,
  checkPlacement,
  checkQuarantines,
  checkReplication,
} from './replica-checks.js'
import { checkCertificates, checkInsecure } from './security-checks.js'
import { checkStability } from './stability-check.js'
import { checkUpgrade } from './upgrade-check.js'
import { checkZones } from './zone-check.js'

/** A new finding needs a check here, a code in `FINDING_CODES`, and a section in the runbook. */
export const CHECKS: readonly ((input: DoctorInput) => Iterable<Finding>)[] = [
  checkFailures,
  checkMajorities,
  checkStability,
  checkReplication,
  checkZones,
  checkQuarantines,
  checkDamageHistory,
  checkPlacement,
  checkSilentNodes,
  checkLinks,
  checkNetwork,
  checkLookUps,
  checkRelayedClients,
  checkLoad,
  checkBottleneck,
  checkContention,
  checkMemory,
  checkClocks,
  checkClusterTime,
  checkSnapshots,
  checkDiskSpace,
  checkDiskSpeed,
  checkDiskSlowdowns,
  checkLaggingDisks,
  checkLastExits,
  checkCertificates,
  checkInsecure,
  checkUpgrade,
  checkFollows,
  checkBackup,
]

/** Enough to show a pattern. One restart can change the leaders of thousands of ranges. */
const LEADER_CHANGES_MAX = 10

export function diagnose(input: DoctorInput): Diagnosis {
  return {
    checkedAt: input.timeAgo(0),
    checkedBy: { clusterId: input.view.clusterId, nodeId: input.self },
    silent: input.silent,
    silentAddresses: input.silent.map((nodeId) => httpAddressOf(input, nodeId)),
    findings: mergeSiblings(input, worstFirst(CHECKS.flatMap((check) => [...check(input)]))),
    leaderChanges: leaderChanges(input),
    ...lastBackupOf(input.view),
  }
}

function leaderChanges(input: DoctorInput): LeaderChange[] {
  return input.reports
    .flatMap(({ nodeId, healthStats }) => healthStats.leadershipsWon.map((won) => ({ leader: nodeId, ...won })))
    .filter(({ agoMs }) => agoMs < ELECTIONS_WINDOW_MS)
    .sort((a, b) => a.agoMs - b.agoMs)
    .slice(0, LEADER_CHANGES_MAX)
    .map(({ agoMs, ...change }) => ({ at: input.timeAgo(agoMs), ...change }))
}

/** A node that listens on all interfaces is reached at the host that it advertises to peers. */
function httpAddressOf({ view }: DoctorInput, nodeId: NodeId): string {
  const { httpAddress, peerAddress } = view.registered.find((node) => node.nodeId === nodeId)!
  return httpAddress.replace(/^(?:0\.0\.0\.0|\[::\])(?=:)/, () => peerAddress.replace(/:\d+$/, ''))
}
