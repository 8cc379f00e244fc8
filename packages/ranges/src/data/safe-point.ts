import { type ByteReader, type ByteWriter, countWhile, type Key, prefixEnd, type Version } from '@cordillera/base'
import { malformed } from '../codec.js'
import type { Span } from '../descriptors/descriptor.js'

/** Room for eight spans. Every request for timestamps carries these bounds. */
export const HELD_BOUNDS_MAX = 16
/** A longer bound is cut, which widens its span. */
const BOUND_BYTES_MAX = 128

/**
 * The oldest readable version of each key, as an immutable step function. It usually has one step.
 * The snapshots that a process holds have the same form: the highest safe point that they allow.
 *
 * The invariants are in `timestamps/decisions/0005-holds-name-their-spans.md`.
 */
export class SafePoint {
  static readonly ZERO = SafePoint.of(0)
  static readonly UNHELD = SafePoint.of(Number.MAX_SAFE_INTEGER)
  /** Every key can be read at this version and above. */
  readonly highest: Version
  readonly lowest: Version

  /** Step `i` has `versions[i]`, and ends before `bounds[i]`. The last step has no end. */
  private constructor(
    readonly bounds: readonly Key[],
    readonly versions: readonly Version[],
  ) {
    this.highest = Math.max(...versions)
    this.lowest = Math.min(...versions)
  }

  static of(version: Version): SafePoint {
    return new SafePoint([], [version])
  }

  /** The highest safe point that these snapshots allow, within the limits of {@link min}. */
  static heldBy(snapshots: readonly { readonly at: Version; readonly spans: readonly Span[] }[]): SafePoint {
    const holds = snapshots.flatMap(({ at, spans }) => spans.map((span) => ({ at, span: shortened(span) })))
    const starts = [...new Set(['', ...holds.flatMap(({ span }) => [span.start, span.end ?? ''])])].sort()
    const stepAt = new Map(starts.map((start, i) => [start, i]))
    const versions = starts.map(() => Number.MAX_SAFE_INTEGER)
    // The oldest hold comes last, and overwrites the others.
    for (const { at, span } of holds.sort((a, b) => b.at - a.at))
      versions.fill(at, stepAt.get(span.start), span.end === null ? starts.length : stepAt.get(span.end))
    return SafePoint.ofSteps(starts, versions).coarsened()
  }

  /** Joins equal steps. `starts` is sorted, and begins with the empty key. */
  private static ofSteps(starts: readonly Key[], versions: readonly Version[]): SafePoint {
    const isStep = (_: unknown, i: number): boolean => versions[i] !== versions[i - 1]
    return new SafePoint(starts.filter(isStep).slice(1), versions.filter(isStep))
  }

  /** Throws `CORRUPT`. */
  static read(reader: ByteReader, boundsMax = 1_024): SafePoint {
    const count = reader.varint()
    if (count > boundsMax) throw malformed('safe point', 'too many steps')
    const bounds: Key[] = []
    const versions = [reader.varint()]
    while (bounds.length < count) {
      const bound = reader.key(BOUND_BYTES_MAX)
      if (bound <= (bounds.at(-1) ?? '')) throw malformed('safe point', 'steps out of order')
      bounds.push(bound)
      versions.push(reader.varint())
    }
    return new SafePoint(bounds, versions)
  }

  /** Layout: `count, version, count × (key bound, version)`. */
  write(out: ByteWriter): ByteWriter {
    out.varint(this.bounds.length).varint(this.versions[0]!)
    for (let i = 0; i < this.bounds.length; i++) out.key(this.bounds[i]!).varint(this.versions[i + 1]!)
    return out
  }

  at(key: Key): Version {
    return this.bounds.length === 0 ? this.highest : this.versions[this.#stepOf(key)]!
  }

  /** The first key after the step of `key`, or undefined in the last step. */
  endOfStep(key: Key): Key | undefined {
    return this.bounds[this.#stepOf(key)]
  }

  /** The oldest version at which the whole span can be read. */
  highestIn(span: Span): Version {
    return Math.max(0, ...this.#versionsIn(span))
  }

  lowestIn(span: Span): Version {
    return Math.min(...this.#versionsIn(span))
  }

  equals({ bounds, versions }: SafePoint): boolean {
    const isSame = (version: Version, i: number) => version === versions[i] && this.bounds[i] === bounds[i]
    return this.versions.every(isSame)
  }

  /** The higher of the two at each key. Returns `this` if no key rises. */
  max(other: SafePoint): SafePoint {
    if (other.highest <= this.lowest || this.equals(other)) return this
    if (other.lowest >= this.highest) return other
    return this.rebuilt([...this.bounds, ...other.bounds], ({ start }) => Math.max(this.at(start), other.at(start)))
  }

  /** Like {@link max}, but stays lower where that would take too many steps. It never goes back. */
  advancedTo(other: SafePoint): SafePoint {
    const exact = this.max(other)
    if (exact.bounds.length <= 2 * HELD_BOUNDS_MAX) return exact
    return this.rebuilt(this.bounds, (step) => Math.max(this.at(step.start), other.lowestIn(step)))
  }

  /** The lower of the two at each key, or lower still where that would take too many steps. */
  min(other: SafePoint): SafePoint {
    if (other.lowest >= this.highest) return this
    const both = [...this.bounds, ...other.bounds]
    return this.rebuilt(both, ({ start }) => Math.min(this.at(start), other.at(start))).coarsened()
  }

  /** Lowers the spans to `version`, within the limits of {@link min}. */
  holding(version: Version, spans: readonly Span[]): SafePoint {
    return spans.reduce<SafePoint>((held, span) => {
      if (held.highestIn(span) <= version) return held
      return held.min(SafePoint.heldBy([{ at: version, spans: [span] }]))
    }, this)
  }

  /** Drops the bounds beyond the limit, and gives each joined step its lowest version. */
  private coarsened(): SafePoint {
    const { bounds } = this
    if (bounds.length <= HELD_BOUNDS_MAX) return this
    // Drop bounds with close neighbours first, so that a hold rarely spreads to another keyspace.
    const ranked = bounds.map((bound, i) => ({ bound, nearness: commonBytes(bounds[i - 1], bounds[i + 1]) }))
    const kept = ranked.sort((a, b) => a.nearness - b.nearness).slice(0, HELD_BOUNDS_MAX)
    return this.rebuilt(
      kept.map(({ bound }) => bound),
      (step) => this.lowestIn(step),
    )
  }

  #stepOf(key: Key): number {
    return countWhile(this.bounds, (bound) => bound <= key)
  }

  #versionsIn({ start, end }: Span): Version[] {
    if (end !== null && end <= start) return []
    return this.versions.slice(this.#stepOf(start), countWhile(this.bounds, (bound) => end === null || bound < end) + 1)
  }

  /**
   * Cuts the key space at `cuts`, and joins equal steps. Returns `this` if nothing changes.
   * If a `#` method names the class, TypeScript emits code in which the static fields fail.
   */
  private rebuilt(cuts: readonly Key[], versionOf: (step: Span) => Version): SafePoint {
    const starts = [...new Set(['', ...cuts])].sort()
    const versions = starts.map((start, i) => versionOf({ start, end: starts[i + 1] ?? null }))
    const result = SafePoint.ofSteps(starts, versions)
    return this.equals(result) ? this : result
  }
}

/** Cuts long bounds, which only widens the span. */
function shortened({ start, end }: Span): Span {
  const isLong = end !== null && end.length > BOUND_BYTES_MAX
  return {
    start: start.slice(0, BOUND_BYTES_MAX),
    end: isLong ? (prefixEnd(end.slice(0, BOUND_BYTES_MAX)) ?? null) : end,
  }
}

function commonBytes(a: Key = '', b: Key = ''): number {
  let count = 0
  while (count < a.length && a[count] === b[count]) count++
  return count
}
