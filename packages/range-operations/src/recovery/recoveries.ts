import { assert, type ReplicaId, type Version } from '@cordillera/base'
import { isAbandoned, type RangeRecovery, systemKey } from '@cordillera/ranges'
import { type SystemTable, tryParseJson } from '@cordillera/router'
import { parse, schema } from '@cordillera/rpc'
import * as v from 'valibot'
import type { PolledReplica } from './recovery-assessment.js'

/** One row lists all recoveries. They are kept forever, because `abandonedBy` needs them all. */
export const RECOVERIES_KEY = systemKey('recoveries')

const recovery = v.object({
  rangeId: schema.rangeId,
  ...schema.span.entries,
  from: schema.id,
  version: schema.id,
  survivor: schema.id,
  nodeId: schema.nodeId,
  successor: schema.id,
})

export const recoveriesSchema = v.array(
  v.pipe(
    recovery,
    v.check(({ start, end }) => end === null || end > start),
  ),
)

/** Builds the decision to continue a range from `survivor`. `known` lists the earlier recoveries. */
export function decideRecovery(
  { replicaId: survivor, nodeId, descriptor }: PolledReplica,
  { successor, version }: { readonly successor: ReplicaId; readonly version: number },
  known: readonly RangeRecovery[],
): RangeRecovery {
  const { rangeId, start, end, epoch, replicas } = descriptor
  const decided = { rangeId, start, end, from: epoch.version, version, survivor, nodeId, successor }
  // A replica that is spared could form a second group with others that return.
  const spared = replicas.filter(({ replicaId }) => !isAbandoned(replicaId, descriptor, decided))
  assert(spared.length === 1 && spared[0]!.replicaId === survivor, 'a recovery spares only its survivor')
  // A node ignores a list of recoveries unless its last version is new.
  const isLatest = known.every((earlier) => earlier.version < version)
  assert(isLatest, 'a recovery has a higher version than all earlier ones')
  return decided
}

interface StoredRecoveries {
  readonly recoveries: readonly RangeRecovery[]
  /** The version of their row, or zero if it does not exist. */
  readonly recordVersion: Version
}

export async function readRecoveries(table: SystemTable): Promise<StoredRecoveries> {
  const row = await table.get(RECOVERIES_KEY)
  return { recoveries: row === undefined ? [] : parseRecoveries(row.value), recordVersion: row?.version ?? 0 }
}

function parseRecoveries(value: unknown): readonly RangeRecovery[] {
  return parse(recoveriesSchema, value, 'CORRUPT', 'list of range recoveries')
}

export function decodeRecoveries(bytes: Uint8Array): readonly RangeRecovery[] {
  return parseRecoveries(tryParseJson(bytes))
}
