import { FINDING_CODES, SEVERITIES } from '@cordillera/base'
import { Type } from 'typebox'
import { Count, Nullable } from './parameters.js'

/** The types are in `base`, because findings also come from a data directory without a node. */
export type { Diagnosis, Finding } from '@cordillera/base'

export const FindingsSchema = Type.Array(
  Type.Object({
    code: Type.Enum([...FINDING_CODES], { description: 'The runbook has a section for each code.' }),
    severity: Type.Enum([...SEVERITIES]),
    title: Type.String(),
    cause: Type.String(),
    next: Type.String({ description: 'What to do or type next.' }),
    nodes: Type.Array(Count),
    ranges: Type.Array(Count),
    since: Nullable(Type.String(), 'ISO 8601, or null if it is unknown.'),
  }),
  { description: 'Worst first.' },
)

export const LastBackupSchema = Type.Optional(
  Type.String({
    description: 'The newest moment that a backup of everything has saved (ISO 8601). Absent if there is none.',
  }),
)

export const DiagnosisSchema = Type.Object({
  checkedAt: Type.String(),
  checkedBy: Type.Union([Type.Object({ clusterId: Type.String(), nodeId: Count }), Type.Null()], {
    description: 'Null if the node is not running as a member of a cluster.',
  }),
  silent: Type.Array(Count, { description: 'The nodes that did not report.' }),
  silentAddresses: Type.Array(Type.String(), { description: 'Their HTTP addresses, in the same order.' }),
  findings: FindingsSchema,
  lastBackupAt: LastBackupSchema,
  leaderChanges: Type.Array(
    Type.Object({ at: Type.String(), rangeId: Count, leader: Count, kind: Type.Enum(['election', 'transfer']) }),
    { description: 'The last ten within 15 minutes, newest first. They explain "not leader" errors.' },
  ),
})

/** Why a node does not belong to a cluster yet, with the last answer of each address it asks. */
export interface JoinStatus {
  /** For people. It includes every answer. */
  readonly reason: string
  /** When the node began to wait, by the wall clock. */
  readonly sinceMs: number
  readonly answers: readonly { readonly address: string; readonly kind: string; readonly detail: string }[]
}
