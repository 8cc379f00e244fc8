import type { Version } from '@cordillera/base'
import { type RangeRecovery, systemKey } from '@cordillera/ranges'
import { type SystemTable, tryParseJson } from '@cordillera/router'
import { parse, schema } from '@cordillera/rpc'
import * as v from 'valibot'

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

export interface KnownRecoveries {
  readonly recoveries: readonly RangeRecovery[]
  /** Zero if the row does not exist. */
  readonly recordVersion: Version
}

export class RecoveriesTable {
  readonly #table: Pick<SystemTable, 'get' | 'put'>

  constructor(table: Pick<SystemTable, 'get' | 'put'>) {
    this.#table = table
  }

  async read(): Promise<KnownRecoveries> {
    const row = await this.#table.get(RECOVERIES_KEY)
    return { recoveries: row === undefined ? [] : readRecoveries(row.value), recordVersion: row?.version ?? 0 }
  }

  /** Returns the new list. Rejects with `VERSION_MISMATCH` if `known` is stale. */
  async add(known: KnownRecoveries, recovery: RangeRecovery): Promise<readonly RangeRecovery[]> {
    const recoveries = [...known.recoveries, recovery]
    await this.#table.put(RECOVERIES_KEY, recoveries, known.recordVersion)
    return recoveries
  }
}

function readRecoveries(value: unknown): readonly RangeRecovery[] {
  return parse(recoveriesSchema, value, 'CORRUPT', 'list of range recoveries')
}

export function decodeRecoveries(bytes: Uint8Array): readonly RangeRecovery[] {
  return readRecoveries(tryParseJson(bytes))
}
