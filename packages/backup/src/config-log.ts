import { Buffer } from 'node:buffer'
import { ByteReader, ByteWriter, hasCode, type Version } from '@cordillera/base'
import { SYSTEM_SPAN, VALUE_BYTES_MAX } from '@cordillera/ranges'
import { tryParseJson } from '@cordillera/router'
import { schema } from '@cordillera/rpc'
import * as v from 'valibot'
import { FILE_BYTES, type Manifest, type Row } from './format.js'
import type { BackupStore } from './host.js'

/** The users, roles and settings were the same at all versions from `from` to `upTo`. */
interface ConfigPeriod {
  readonly from: Version
  readonly upTo: Version
  /** As it was read at `upTo`. Empty if it is that of the period before. */
  readonly config: string
}

/**
 * A period is a row of the log that looks like an expired entry, so release 0.1.0 skips it. No
 * write can imitate it, because a real entry expires after its own version.
 */
const CONFIG_ROW = { key: SYSTEM_SPAN.end, expiresAt: 1 }
/** Stands for a read that was too late for its segment. A later segment has the period. */
const POSTPONED: ConfigPeriod = { from: 0, upTo: 0, config: '' }
/** Bounds the memory for a burst of changes. Its earlier moments get a later configuration. */
const PERIODS_CHARS_MAX = FILE_BYTES

const withChangedAt = v.object({ changedAt: schema.count })

/** Undefined for an entry or a deletion. Throws `CORRUPT`. */
export function configPeriodIn({ key, expiresAt, value }: Row): ConfigPeriod | undefined {
  if (expiresAt !== CONFIG_ROW.expiresAt || key !== CONFIG_ROW.key) return undefined
  const reader = new ByteReader(value!)
  return { from: reader.varint(), upTo: reader.varint(), config: reader.text(VALUE_BYTES_MAX) }
}

/**
 * Finds each change of the configuration for `follow`. Clients cannot watch the system range, so it
 * reads the configuration, and then goes back from change to change until it meets its last read.
 */
export class ConfigChangeReader {
  readonly #store: BackupStore
  readonly #periods: ConfigPeriod[] = []
  #readAt: Version
  #lastConfig: string | undefined
  /** The snapshot of the last read. It keeps the versions since then readable. */
  #snapshot: { close(): void } | undefined
  #reading: Promise<void> | undefined
  #isClosed = false

  constructor(store: BackupStore, after: Version) {
    this.#store = store
    this.#readAt = after
  }

  /** Never rejects, because the entries must be saved anyway. The next call catches up. */
  async readUpTo(version: Version): Promise<void> {
    try {
      while (this.#readAt < version && !this.#isClosed) {
        this.#reading ??= this.#read().finally(() => {
          this.#reading = undefined
        })
        await this.#reading
      }
    } catch {}
  }

  /** The last rows of the segment that ends at this version. There is at least one. */
  takeRows(version: Version): Row[] {
    const periods = this.#periods.length > 0 ? this.#periods.splice(0) : [POSTPONED]
    return periods.map(({ from, upTo, config }) => {
      return { ...CONFIG_ROW, version, value: new ByteWriter().varint(from).varint(upTo).text(config).take() }
    })
  }

  close(): void {
    this.#isClosed = true
    this.#snapshot?.close()
  }

  async #read(): Promise<void> {
    const snapshot = await this.#store.openSnapshot(undefined, [SYSTEM_SPAN])
    let unneeded: { close(): void } | undefined = snapshot
    try {
      const periods = await this.#readPeriods(snapshot.version)
      if (this.#isClosed) return
      for (const period of periods) {
        this.#periods.push(period.config === this.#lastConfig ? { ...period, config: '' } : period)
        this.#lastConfig = period.config
      }
      unneeded = this.#snapshot
      this.#snapshot = snapshot
      this.#readAt = snapshot.version
    } finally {
      unneeded?.close()
    }
  }

  /** The periods since the last read, oldest first. */
  async #readPeriods(now: Version): Promise<ConfigPeriod[]> {
    const periods: ConfigPeriod[] = []
    for (let upTo = now, chars = 0; upTo > this.#readAt && chars < PERIODS_CHARS_MAX;) {
      const config = await this.#store.config.readConfig(upTo).catch((error) => {
        // No snapshot kept the versions from the time in which `follow` was down.
        if (upTo === now || !hasCode(error, 'SNAPSHOT_EXPIRED')) throw error
      })
      if (config === undefined) break
      const parsed = tryParseJson(Buffer.from(config))
      if (!v.is(withChangedAt, parsed)) {
        // A node of 0.1.0 does not say when the configuration changed.
        return [{ from: config === this.#lastConfig ? 0 : upTo, upTo, config }, ...periods]
      }
      periods.unshift({ from: parsed.changedAt, upTo, config })
      chars += config.length
      upTo = parsed.changedAt - 1
    }
    return periods
  }
}

/**
 * Finds the configuration of one moment in a log. If the moment lies between two periods, it takes
 * the later one, so that no token returns that was revoked by then.
 */
export class ConfigFinder {
  /** Null in the backup of a part. */
  config: string | null
  readonly #at: Version
  #period: Omit<ConfigPeriod, 'config'>
  /** The end of the last segment that has periods. Those of 0.1.0 have none. */
  #loggedUpTo: Version = 0

  constructor(manifest: Manifest, at: Version) {
    this.config = manifest.config
    this.#at = at
    this.#period = { from: 0, upTo: manifest.from }
  }

  /** The version that `config` is known to be right for, if that is not the wanted one. */
  get otherVersion(): Version | undefined {
    const nearest = Math.min(Math.max(this.#at, this.#period.from), this.#period.upTo)
    return nearest === this.#at ? undefined : nearest
  }

  /** True if the segment after this version may have the period that is still missing. */
  needsSegmentAfter(version: Version): boolean {
    return this.#loggedUpTo === version && this.#period.upTo < this.#at
  }

  /** Takes the log's rows in order. Returns false for an entry or a deletion. */
  tryAdd(row: Row): boolean {
    const period = configPeriodIn(row)
    if (period === undefined) return false
    this.#loggedUpTo = row.version
    if (this.#period.upTo < Math.min(this.#at, period.upTo)) {
      this.#period = period
      this.config = period.config || this.config
    }
    return true
  }
}
