import type { Version } from '@cordillera/base'
import { SafePoint, type Span } from '@cordillera/ranges'

/** A close makes the next recount visit one group of this many snapshots, and merge all groups. */
const GROUP_SNAPSHOTS_MAX = 1_024

type Spans = readonly Span[]

interface Group {
  readonly holds: Set<Hold>
  /** Undefined after a change. */
  held: SafePoint | undefined
}

interface Hold {
  readonly at: Version
  readonly spans: Spans
  readonly group: Group
}

/**
 * The snapshots that have outlasted a recount, and whose spans never change. It remembers what they
 * hold, so they cost no time while they stay open. Some programs never close their iterators.
 */
export class LastingHolds {
  readonly #holds = new Map<Version, Hold[]>()
  readonly #groups = new Set<Group>()
  /** The group that takes new snapshots. */
  #newest: Group | undefined
  /** Undefined after a change. */
  #held: SafePoint | undefined

  /** The number of different versions. */
  get size(): number {
    return this.#holds.size
  }

  add(at: Version, spans: Spans): void {
    if (this.#newest === undefined || this.#newest.holds.size >= GROUP_SNAPSHOTS_MAX)
      this.#newest = { holds: new Set(), held: undefined }
    const group = this.#newest
    const hold: Hold = { at, spans, group }
    this.#holds.getOrInsertComputed(at, () => []).push(hold)
    group.holds.add(hold)
    this.#onChanged(group)
  }

  /** `spans` must be the array that was added. */
  delete(at: Version, spans: Spans): void {
    const holds = this.#holds.get(at) ?? []
    const index = holds.findLastIndex((hold) => hold.spans === spans)
    if (index < 0) return
    const hold = holds.splice(index, 1)[0]!
    if (holds.length === 0) this.#holds.delete(at)
    hold.group.holds.delete(hold)
    this.#onChanged(hold.group)
  }

  /** The highest safe point that these snapshots allow. */
  held(): SafePoint {
    this.#held ??= this.#groups.values().reduce((held, group) => held.min(heldBy(group)), SafePoint.UNHELD)
    return this.#held
  }

  #onChanged(group: Group): void {
    if (group.holds.size === 0) this.#groups.delete(group)
    else this.#groups.add(group)
    group.held = undefined
    this.#held = undefined
  }
}

function heldBy(group: Group): SafePoint {
  group.held ??= SafePoint.heldBy([...group.holds])
  return group.held
}
