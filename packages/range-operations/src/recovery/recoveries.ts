import type { Version } from '@cordillera/base'
import { type RangeRecovery, systemKey } from '@cordillera/ranges'
import { type SystemTable, tryParseJson } from '@cordillera/router'
import { parse, schema } from '@cordillera/rpc'
import * as v from 'valibot'

/** Where all recoveries of ranges that people have decided on are kept, in one record: each is written over what its writer has seen. */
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
  /** Of the record; 0: there is none. */
  readonly recordVersion: Version
}

export class RecoveriesTable {
  readonly #table: Pick<SystemTable, 'get' | 'put'>

  constructor(table: Pick<SystemTable, 'get' | 'put'>) {
    this.#table = table
  }

  /** Rejects as the router does, and with `CORRUPT`. */
  async read(): Promise<KnownRecoveries> {
    const row = await this.#table.get(RECOVERIES_KEY)
    return { recoveries: row === undefined ? [] : readRecoveries(row.value), recordVersion: row?.version ?? 0 }
  }

  /** All there are then: each is kept for ever, see `abandonedBy`. Rejects with `VERSION_MISMATCH` when somebody else has decided meanwhile. */
  async add(known: KnownRecoveries, recovery: RangeRecovery): Promise<readonly RangeRecovery[]> {
    const recoveries = [...known.recoveries, recovery]
    await this.#table.put(RECOVERIES_KEY, recoveries, known.recordVersion)
    return recoveries
  }
}

function readRecoveries(value: unknown): readonly RangeRecovery[] {
  return parse(recoveriesSchema, value, 'CORRUPT', 'list of range recoveries')
}

/** As the record holds them. Throws `CORRUPT`. */
export function decodeRecoveries(bytes: Uint8Array): readonly RangeRecovery[] {
  return readRecoveries(tryParseJson(bytes))
}
