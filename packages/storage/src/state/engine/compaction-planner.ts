import { Buffer } from 'node:buffer'
import { asBuffer, countWhile, type Key, keyAfter } from '@cordillera/base'
import { type Span, spanContains, spansOverlap } from '@cordillera/ranges'
import { GARBAGE_KEY } from './engine-keys.js'
import { ReadBatchSizer } from './read-batch-sizer.js'
import { verifyRow } from './row-checksum.js'
import { type BoundedSpan, type StateEngine, uncompressedBytes } from './state-engine.js'

const MIB = 1 << 20
/**
 * A span is compacted once its garbage has this size, and this fraction of the span, before
 * compression. So a compaction rewrites at most about two live bytes for each one that it frees.
 */
const AMPLE = { bytes: 4 * MIB, fraction: 1 / 3 }
/** Replaces {@link AMPLE} while space is short. A small gain is then worth much more rewriting. */
const SHORT = { bytes: MIB / 16, fraction: 1 / 32 }
/** A compaction cannot be paused, so a step covers only about eight tables. */
const STEP_BYTES = 64 * MIB
/** The engine rewrites whole tables, so a step may as well include this much live data. */
const TABLE_BYTES = 8 * MIB
/** One large row can make a sample far too heavy. That must not cause an endless step. */
const GAP_BYTES_MAX = 512 * MIB
/** The samples are saved once they have changed by this much. A short run may never reach `open`. */
const UNSAVED_BYTES_MAX = { open: MIB, closing: 4 << 10 }
const ALL_COLUMNS = { start: '', end: '\xff' }
/**
 * All samples are saved together, and a plan measures the gap before each, so they must stay few.
 */
const SAMPLES_MAX = 512
/** An estimate of what LevelDB stores for a deletion besides the key: its tag and its lengths. */
const TOMBSTONE_BYTES = 16
/** A read that passes this much garbage adds a fraction of it to the worth of a compaction. */
const SKIPPED = { bytes: MIB / 16, fraction: 1 / 64 }

/** Stands for the garbage between the previous sample's key and its own. */
interface Sample {
  readonly key: Key
  bytes: number
  skippedBytes: number
  /** The number of the last batch that added to it. */
  batch: number
}

type Step = { start: Key; end: Key; worth: number; bytes: number; batch: number }

/** Picks keys of a batch. Each stands for the rows since the previous one. */
export class KeySampler {
  readonly picked: [key: Key, rows: number][] = []
  #seen = 0

  constructor(
    readonly rowsMin: number,
    readonly rowsMax: number,
  ) {}

  add(keys: readonly Key[]): void {
    for (let at = 0; at < keys.length;) {
      let last = this.picked.at(-1)
      const rowsMax = Math.min(this.rowsMin + (this.#seen >> 4), this.rowsMax)
      if (last === undefined || last[1] >= rowsMax) {
        last = ['', 0]
        this.picked.push(last)
      }
      const rows = Math.min(rowsMax - last[1], keys.length - at)
      at += rows
      this.#seen += rows
      last[0] = keys[at - 1]!
      last[1] += rows
    }
  }
}

/** Tells the host when a compaction is worthwhile, and of which span. */
export interface CompactionPlan {
  /** Whether the engine as a whole is dead enough for a compaction. Much cheaper than planning. */
  isPlentiful(): Promise<boolean>
  /**
   * Whether a new plan could differ. While `isCoolingDown`, only a lack of space or slow reads
   * count.
   */
  isPlanDue(isShort: boolean, isCoolingDown: boolean): boolean
  /** Whether the last plan has steps left. */
  readonly hasSteps: boolean
  /** The next span to compact. Leaves out those whose garbage an open snapshot still sees. */
  takeStep(): Step | undefined
}

/**
 * Estimates where the engine keeps deleted and overwritten rows, and plans their compaction. A
 * wrong estimate costs only space or time. LevelDB compacts only levels that grow too large, and
 * tombstones are small, so a cleared span could otherwise keep its space for ever.
 */
export class CompactionPlanner implements CompactionPlan {
  readonly #engine: StateEngine
  readonly #window = new ReadBatchSizer()
  /** In key order. */
  #samples: Sample[] = []
  #steps: Step[] = []
  /** Steps from {@link onInstalled}. They outlast plans, and stay here until they have run. */
  readonly #deadCopies = new Set<Step>()
  /** The number of written batches. */
  batches = 0
  /** The open snapshots of the engine, oldest first. They keep the rows of later batches alive. */
  readonly #snapshots = new Set<{ readonly batch: number }>()
  #unsavedBytes = 0
  #unsavedBytesMax = UNSAVED_BYTES_MAX.open
  /** The garbage added since the last plan. */
  #new = { bytes: 0, skippedBytes: 0 }
  #limits = AMPLE

  constructor(engine: StateEngine) {
    this.#engine = engine
    try {
      const row = engine.get(GARBAGE_KEY)
      const saved = row === undefined ? [] : JSON.parse(asBuffer(verifyRow(GARBAGE_KEY, row)).toString())
      for (const [key, bytes] of saved) this.#add(key, bytes, 0)
      this.#unsavedBytes = 0
    } catch {
      // A damaged estimate is not worth a failed start.
      this.#unsavedBytes = MIB
    }
  }

  /** Returns the new value of `GARBAGE_KEY` if much has changed. The caller must store it. */
  takeRow(): Uint8Array | undefined {
    if (this.#unsavedBytes < this.#unsavedBytesMax) return undefined
    this.#unsavedBytes = 0
    return Buffer.from(JSON.stringify(this.#samples.map(({ key, bytes }) => [key, bytes])))
  }

  /** Makes the last batches save small changes too. */
  onClosing(): void {
    this.#unsavedBytesMax = UNSAVED_BYTES_MAX.closing
  }

  async isPlentiful(): Promise<boolean> {
    const bytes = sumOf(this.#samples)
    return bytes >= AMPLE.bytes && bytes >= AMPLE.fraction * (await uncompressedBytes(this.#engine, ALL_COLUMNS))
  }

  /** Looks up the rows that a batch replaces. Call it before the batch is written. */
  async measure(deletes: KeySampler, puts: KeySampler): Promise<void> {
    const picked = [...deletes.picked, ...puts.picked]
    if (picked.length === 0) return
    const sizes: number[] = []
    const snapshot = this.#engine.snapshot()
    while (sizes.length < picked.length) {
      const keys = picked.slice(sizes.length, sizes.length + this.#window.keys).map(([key]) => key)
      // Damage must not fail the batch, which may repair it.
      const rows = await snapshot.getMany(keys).catch(() => [])
      sizes.push(...keys.map((key, i) => (rows[i] === undefined ? 0 : key.length + rows[i].length)))
      this.#window.onRead(Math.max(...sizes.slice(-keys.length)))
    }
    await snapshot.close()
    for (const [i, [key, rows]] of picked.entries()) {
      const bytes = sizes[i]! + (i < deletes.picked.length ? key.length + TOMBSTONE_BYTES : 0)
      if (bytes > 0) this.#add(key, rows * bytes, this.batches + 1)
    }
    if (this.#samples.length > SAMPLES_MAX) this.#thin()
  }

  /** Returns a function to call when the snapshot is closed. */
  onSnapshot(): () => void {
    const snapshot = { batch: this.batches }
    this.#snapshots.add(snapshot)
    return () => this.#snapshots.delete(snapshot)
  }

  /** Whether an iterator over the span has to skip much garbage. */
  slowsIterators({ start, end }: Span): boolean {
    return sumOf(this.#samples.slice(this.#indexOf(start), this.#indexOf(end))) >= SKIPPED.bytes
  }

  /** An iterator has passed the span, and so had to skip its garbage. */
  onIterated({ start, end }: Span): void {
    const passed = this.#samples.slice(this.#indexOf(start), this.#indexOf(end))
    if (sumOf(passed) < SKIPPED.bytes) return
    for (const sample of passed) sample.skippedBytes += SKIPPED.fraction * sample.bytes
    this.#new.skippedBytes += SKIPPED.fraction * sumOf(passed)
  }

  /** A range of this size has arrived. A dead copy that no plan would free distorts its size. */
  onInstalled({ start, end }: BoundedSpan, bytes: number): void {
    const worth = sumOf(this.#samples.slice(this.#indexOf(start), this.#indexOf(end)))
    if (worth < Math.max(SHORT.bytes, AMPLE.fraction * bytes) || worth >= AMPLE.bytes) return
    const step = { start, end, worth, bytes, batch: this.batches }
    this.#deadCopies.add(step)
    this.#steps.push(step)
  }

  hasDeadCopy(span: Span): boolean {
    return [...this.#deadCopies].some((step) => spansOverlap(step, span))
  }

  onStepEnded(step: BoundedSpan): void {
    this.#deadCopies.delete(step as Step)
  }

  onCompacting(span: Span): void {
    const isFreed = ({ key, batch }: Sample) => spanContains(span, key) && batch <= this.#lastFreeable
    this.#unsavedBytes += sumOf(this.#samples.filter(isFreed))
    this.#samples = this.#samples.filter((sample) => !isFreed(sample))
  }

  isPlanDue(isShort: boolean, isCoolingDown: boolean): boolean {
    const { bytes, skippedBytes } = this.#new
    if (isShort) return this.#limits !== SHORT || bytes >= SHORT.bytes
    return this.#limits !== AMPLE || skippedBytes >= AMPLE.bytes || (!isCoolingDown && bytes >= AMPLE.bytes)
  }

  /** Groups the samples into steps, and keeps those that are worth their cost, best first. */
  async plan(isShort: boolean): Promise<void> {
    this.#limits = isShort ? SHORT : AMPLE
    this.#new = { bytes: 0, skippedBytes: 0 }
    const { bytes: worthMin, fraction } = this.#limits
    const steps: Step[] = []
    const begin = (start: Key) => steps.push({ start, end: start, worth: 0, bytes: 0, batch: 0 })
    let previous = ''
    for (const { key, bytes, skippedBytes, batch } of [...this.#samples]) {
      const worth = bytes + skippedBytes
      const gapBytes = await uncompressedBytes(this.#engine, { start: previous, end: key })
      if (gapBytes > Math.max(TABLE_BYTES, Math.min(worth / fraction, GAP_BYTES_MAX))) begin(key)
      else {
        if (steps.length === 0 || steps.at(-1)!.bytes + gapBytes > STEP_BYTES) begin(previous)
        const step = steps.at(-1)!
        step.end = keyAfter(key)
        step.worth += worth
        step.bytes += gapBytes
        step.batch = Math.max(step.batch, batch)
      }
      previous = key
    }
    this.#steps = steps
      .filter(({ worth, bytes }) => worth >= Math.max(worthMin, fraction * bytes))
      .sort((a, b) => b.worth / (b.bytes + TABLE_BYTES) - a.worth / (a.bytes + TABLE_BYTES))
      .concat(...this.#deadCopies)
  }

  get hasSteps(): boolean {
    return this.#steps.length > 0
  }

  takeStep(): Step | undefined {
    const at = this.#steps.findIndex(({ batch }) => batch <= this.#lastFreeable)
    return at === -1 ? undefined : this.#steps.splice(at, 1)[0]
  }

  /** The last batch whose garbage no snapshot sees. */
  get #lastFreeable(): number {
    const [oldest] = this.#snapshots
    return oldest?.batch ?? this.batches
  }

  #add(key: Key, bytes: number, batch: number): void {
    this.#samples.splice(this.#indexOf(key), 0, { key, bytes, skippedBytes: 0, batch })
    this.#unsavedBytes += bytes
    this.#new.bytes += bytes
  }

  /** Joins light samples with their successors, which leaves at most half of the limit. */
  #thin(): void {
    const bytesMax = (4 * sumOf(this.#samples)) / SAMPLES_MAX
    this.#samples = this.#samples.filter((sample, i, all) => {
      const next = all[i + 1]
      if (next === undefined || sample.bytes + next.bytes > bytesMax) return true
      next.bytes += sample.bytes
      next.skippedBytes += sample.skippedBytes
      next.batch = Math.max(next.batch, sample.batch)
      return false
    })
  }

  #indexOf(bound: Key | null): number {
    return countWhile(this.#samples, ({ key }) => bound === null || key < bound)
  }
}

function sumOf(samples: readonly Sample[]): number {
  return samples.reduce((sum, { bytes }) => sum + bytes, 0)
}
