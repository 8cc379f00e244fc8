import { CordilleraError, SingleFlight, type Version } from '@cordillera/base'
import { decodeOracleRecord, ORACLE_KEY, type OracleRecord } from '@cordillera/timestamps'
import { tryTimestamp } from '../try-timestamp.js'
import type { WatchContext } from '../watch-context.js'

/** Covers a usual election in the system range, without holding up a watch for long. */
const READ_MS = 2_000

/**
 * Recognizes the versions of a history that this database does not have.
 *
 * If an old copy of the data directories is put back, the oracle skips all versions that were
 * issued after the copy. A watch that resumes at one of them has seen changes that no longer exist.
 * Putting a copy back restarts every node, so one read of the oracle's record is enough.
 */
export class LostHistoryDetector {
  readonly #context: WatchContext
  #skipped: OracleRecord['skipped'] | undefined
  readonly #loading = new SingleFlight<boolean>()

  constructor(context: WatchContext) {
    this.#context = context
  }

  get isLoaded(): boolean {
    return this.#skipped !== undefined
  }

  /** Resolves to false during an outage. */
  tryLoad(): Promise<boolean> {
    return this.#loading.run(() => this.#tryLoad())
  }

  /** Throws `COMPACTED` for a version that was never issued, or is too many restarts old to tell. */
  check(since: Version): void {
    for (const { after, before } of this.#skipped!) {
      if (since <= after || since >= before) continue
      throw new CordilleraError('COMPACTED', {
        detail: `this database does not know version ${since}, because an older copy has replaced it or it has restarted many times since; start over with "initial"`,
      })
    }
  }

  async #tryLoad(): Promise<boolean> {
    const { router, clock } = this.#context
    // A new oracle writes its record before it issues a timestamp.
    if ((await tryTimestamp(this.#context)) === 0) return false
    const bytes = await new Promise<Uint8Array | undefined>((resolve) =>
      router.get(ORACLE_KEY, clock.now() + READ_MS, (_, found) => resolve(found?.value)),
    )
    this.#skipped = bytes && decodeOracleRecord(bytes).skipped
    return this.isLoaded
  }
}
