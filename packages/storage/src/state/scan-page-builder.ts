import { type Key, NO_BYTES, type Version } from '@cordillera/base'
import { type ScanEntry, type ScanPlan, withExpiry } from '@cordillera/ranges'

type PageLimits = Pick<ScanPlan, 'limit' | 'bytesMax' | 'values' | 'isCount'>

/**
 * The guess until the page has an entry. It only sizes the first read, so a wrong guess costs
 * little.
 */
const ENTRY_BYTES = 256
/** Many rows may be invisible, so a low estimate must not make the scan read them one by one. */
const ESTIMATE_MIN = 16

/** Collects scan results up to the limits. The first entry always fits. */
export class ScanPageBuilder {
  readonly entries: ScanEntry[] = []
  readonly #limits: PageLimits
  #bytes = 0
  #full = false

  constructor(limits: PageLimits) {
    this.#limits = limits
  }

  /** True once an entry did not fit, which means that the scan has more. */
  get full(): boolean {
    return this.#full
  }

  /** The size of the entries' keys and values. */
  get bytes(): number {
    return this.#bytes
  }

  /** An estimate of how many more entries will fit. */
  get room(): number {
    const { limit, bytesMax } = this.#limits
    const { length } = this.entries
    const entryBytes = this.#bytes === 0 ? ENTRY_BYTES : this.#bytes / length
    return Math.min(limit - length, Math.max(ESTIMATE_MIN, Math.ceil((bytesMax - this.#bytes) / entryBytes)))
  }

  /** A string becomes the entry's `text`. */
  tryAdd(key: Key, version: Version, value: Uint8Array | string, expiresAt?: Version): boolean {
    const { limit, bytesMax, values, isCount } = this.#limits
    // A count drops its values, but reads them. Otherwise one page could take a whole range.
    const bytes = this.#bytes + key.length + (values ? value.length : isCount ? value.length / 8 : 0)
    const { entries } = this
    if (this.#full || (entries.length > 0 && (entries.length >= limit || bytes > bytesMax))) {
      this.#full = true
      return false
    }
    this.#bytes = bytes
    if (typeof value === 'string') entries.push(withExpiry({ key, version, value: NO_BYTES, text: value }, expiresAt))
    else entries.push(withExpiry({ key, version, value: values ? value : NO_BYTES }, expiresAt))
    return true
  }
}
