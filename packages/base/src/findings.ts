import type { NodeId, RangeId } from './ids.js'
import { isoTime } from './time-format.js'

/**
 * Everything that `doctor` can find. Within one severity, findings are listed in this order. Each
 * code needs a section in `cordillera/deploy/runbook.md`.
 */
export const FINDING_CODES = [
  'STORE_STOPPED',
  'OUT_OF_MEMORY',
  'NOT_JOINED',
  'LINK_DOWN',
  'REPLICA_FAILED',
  'SYSTEM_RANGE_DOWN',
  'RANGE_NO_MAJORITY',
  'RANGE_NO_LEADER',
  'NODE_DOWN',
  'DISK_FULL',
  'DISK_STALLED',
  'DISK_SLOW',
  'MEMORY_LOW',
  'LINK_UNSTABLE',
  'LINK_FULL',
  'DNS_SLOW',
  'NODE_OVERLOADED',
  'BOTTLENECK',
  'RANGE_CONTENDED',
  'LEADERS_UNSTABLE',
  'REPLICA_QUARANTINED',
  'DAMAGE_FOUND',
  'UNDER_REPLICATED',
  'ZONE_LOSS_UNSAFE',
  'DISK_FILLING',
  'CERTIFICATE_EXPIRES',
  'CERTIFICATE_REJECTED',
  'CLOCK_OFF',
  'SNAPSHOT_HELD',
  'CLIENT_RELAYED',
  'PLACEMENT_OFF',
  'REBALANCE_PAUSED',
  'LEADERS_IN_UNMATCHED',
  'INSECURE',
  'UPGRADE_WAITING',
  'FOLLOW_BEHIND',
  'BACKUP_OLD',
] as const

/** `critical`: requests fail. `warning`: they may fail soon. `info` leaves a cluster healthy. */
export const SEVERITIES = ['critical', 'warning', 'info'] as const

export interface Finding {
  readonly code: (typeof FINDING_CODES)[number]
  readonly severity: (typeof SEVERITIES)[number]
  readonly title: string
  /** Names only what was measured. */
  readonly cause: string
  /** What to do or type. A destructive command comes with its condition. */
  readonly next: string
  readonly nodes: readonly NodeId[]
  readonly ranges: readonly RangeId[]
  /** ISO 8601, or null if it is unknown. */
  readonly since: string | null
}

/** The cluster's problems, as one node sees them. */
export interface Diagnosis {
  readonly checkedAt: string
  /** Null if the node is not running as a member of a cluster. */
  readonly checkedBy: { readonly clusterId: string; readonly nodeId: NodeId } | null
  /** The members that did not report. */
  readonly silent: readonly NodeId[]
  /** The HTTP address of each silent member, in the same order. Empty for one without HTTP. */
  readonly silentAddresses: readonly string[]
  /** Worst first. */
  readonly findings: readonly Finding[]
  /** Newest first. These explain "not leader" errors and redirects, and are harmless alone. */
  readonly leaderChanges: readonly LeaderChange[]
  /** The moment of the newest backup of everything, in ISO 8601. Absent without a backup. */
  readonly lastBackupAt?: string
}

export interface LeaderChange {
  readonly at: string
  readonly rangeId: RangeId
  readonly leader: NodeId
  readonly kind: 'election' | 'transfer'
}

export function finding(fields: Omit<Finding, 'nodes' | 'ranges' | 'since'> & Partial<Finding>): Finding {
  return { ...fields, nodes: fields.nodes ?? [], ranges: fields.ranges ?? [], since: fields.since ?? null }
}

/** The way out if a bug keeps stopping a range or a node. */
export const BUG_ADVICE =
  'keep all data directories, report the bug with the file from cordillera debug bundle, and restart with a release that does not have it. If you cannot wait for one, restore a backup into new directories'

/** The advice for a node that has stopped with this code, or undefined unless a bug stopped it. */
export function tryAdviceAfterBug(code: string): string | undefined {
  // Damage on a disk has other codes. `CORRUPT` means that intact bytes could not be decoded.
  if (code !== 'INTERNAL' && code !== 'CORRUPT') return undefined
  return `this is probably a bug. If the node stops again after a restart, ${BUG_ADVICE}`
}

export function worstFirst(findings: readonly Finding[]): Finding[] {
  const rank = ({ severity, code }: Finding): number =>
    SEVERITIES.indexOf(severity) * FINDING_CODES.length + FINDING_CODES.indexOf(code)
  return [...findings].sort((a, b) => rank(a) - rank(b))
}

/** One line about all warnings and critical findings. Undefined if the cluster is healthy. */
export function problemSummary(findings: readonly Finding[]): string | undefined {
  const titles = findings.filter(({ severity }) => severity !== 'info').map(({ title }) => title)
  return titles.length === 0 ? undefined : titles.join('; ')
}

/** The diagnosis of a node that has no cluster to ask. */
export function localDiagnosis(wallMs: number, findings: readonly Finding[]): Diagnosis {
  const checkedAt = isoTime(wallMs)
  return {
    checkedAt,
    checkedBy: null,
    silent: [],
    silentAddresses: [],
    findings: worstFirst(findings),
    leaderChanges: [],
  }
}
