import type { Clock, LogFields, Logger } from '@cordillera/base'
import type { Disk } from '@cordillera/storage'
import * as v from 'valibot'
import { readSmallFile, replaceSmallFile } from '../small-file.js'

const FILE = 'damage'
/** Every layer logs the damage that it finds, so the history needs no other hook into them. */
const DAMAGE_EVENTS = new Set([
  'log-damaged',
  'log-repaired',
  'replica-damaged',
  'replica-quarantined',
  'state-damaged',
  'state-repaired',
  'tables-repaired',
  'watch-history-damaged',
])
/** One fault causes many events. Those within this time of the first count as one incident. */
const INCIDENT_MS = 10 * 60_000
/** A few incidents already point to the hardware. The limit keeps the file and reports small. */
const INCIDENTS_MAX = 20
/** A failing disk may damage data only every few days, which must still show as a repeat. */
const KEPT_MS = 7 * 24 * 3_600_000

const fileSchema = v.array(v.object({ event: v.string(), atMs: v.number() }))
type Incidents = v.InferOutput<typeof fileSchema>

/**
 * Remembers when a store found damage, also across restarts. A repair takes seconds and leaves no
 * other trace, but the disk that caused the damage is still there. The times only feed reports.
 */
export class DamageHistory {
  readonly #disk: Disk
  readonly #clock: Clock
  #incidents: Incidents
  #isUnsaved = false
  #saving: Promise<void> | undefined

  /** An unreadable file counts as an empty history, because a report is not worth a failed start. */
  static async open(disk: Disk, clock: Clock): Promise<DamageHistory> {
    const incidents = await readSmallFile(disk, FILE)
      .then((bytes) => (bytes === undefined ? [] : v.parse(fileSchema, JSON.parse(new TextDecoder().decode(bytes)))))
      .catch(() => [])
    return new DamageHistory(disk, clock, incidents)
  }

  private constructor(disk: Disk, clock: Clock, incidents: Incidents) {
    this.#disk = disk
    this.#clock = clock
    this.#incidents = incidents
  }

  /** Returns a logger that also records the events that report damage. */
  wrap(logger: Logger): Logger {
    const recording = (level: 'warn' | 'error') => (event: string, fields?: LogFields) => {
      if (DAMAGE_EVENTS.has(event)) this.#add(event)
      logger[level](event, fields)
    }
    return {
      debug: logger.debug.bind(logger),
      info: logger.info.bind(logger),
      warn: recording('warn'),
      error: recording('error'),
    }
  }

  /** The incidents of the last seven days, oldest first. */
  recent(): { event: string; agoMs: number }[] {
    const nowMs = this.#clock.wallMs()
    const all = this.#incidents.map(({ event, atMs }) => ({ event, agoMs: Math.max(0, nowMs - atMs) }))
    return all.filter(({ agoMs }) => agoMs < KEPT_MS)
  }

  /** Writes the history if it has changed, or if the last write failed. Never rejects. */
  async save(): Promise<void> {
    if (this.#isUnsaved && this.#saving === undefined) {
      this.#isUnsaved = false
      this.#saving = replaceSmallFile(this.#disk, FILE, new TextEncoder().encode(JSON.stringify(this.#incidents)))
        .catch(() => {
          this.#isUnsaved = true
        })
        .finally(() => {
          this.#saving = undefined
        })
    }
    await this.#saving
  }

  #add(event: string): void {
    const atMs = this.#clock.wallMs()
    const last = this.#incidents.at(-1)
    if (last !== undefined && Math.abs(atMs - last.atMs) < INCIDENT_MS) return
    this.#incidents = [...this.#incidents, { event, atMs }].slice(-INCIDENTS_MAX)
    this.#isUnsaved = true
    void this.save()
  }
}
