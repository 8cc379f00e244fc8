import type { NodeId, Version } from '@cordillera/base'
import { type Change, changeBytes, type KeySpan } from '@cordillera/ranges'
import type { HeldBy, WatchItem } from '@cordillera/router'

export interface WatchedSpans {
  /** A span list. */
  readonly spans: readonly KeySpan[]
  readonly values: boolean
}

export interface PageRequest extends WatchedSpans {
  /** Null only asks for the spans to be recorded. They are if the page's `through` is not 0. */
  readonly since: Version | null
  /** A version that the feed should reach at once, even if nothing has changed. Otherwise 0. */
  readonly wanted: Version
  /** See `WatchPlan`. */
  readonly renewals?: boolean | undefined
  /** The user who pays for the feed, or the id of a client without a login. Only nodes set it. */
  readonly user?: string | NodeId | undefined
}

export interface ChangeItem extends WatchItem {
  readonly events: readonly Change[]
}

/** All changes after the requested version, up to `through`. */
export interface ChangePage {
  readonly items: readonly ChangeItem[]
  /** 0 if there is no progress. */
  readonly through: Version
  readonly heldBy?: HeldBy | undefined
}

/** Where watches get their changes: the node's own feed, or that of a node across the network. */
export interface ChangePageSource {
  /** Waits for progress, but only for some seconds. A rejection is final. */
  read(request: PageRequest): Promise<ChangePage>
}

export const NO_PROGRESS: ChangePage = { items: [], through: 0 }
export const OUTAGE: HeldBy = { rangeId: 0, reason: 'unavailable' }

/** Groups changes that are sorted by version. */
export function itemsOf(changes: readonly Change[]): ChangeItem[] {
  const items: { version: Version; events: Change[] }[] = []
  for (const change of changes) {
    const last = items.at(-1)
    if (last?.version === change.version) last.events.push(change)
    else items.push({ version: change.version, events: [change] })
  }
  return items
}

/** A renewal is the only change at its version, so the other items stay shared. */
export function withoutRenewals(page: ChangePage): ChangePage {
  return page.items.some(isRenewal) ? { ...page, items: page.items.filter((item) => !isRenewal(item)) } : page
}

function isRenewal({ events }: ChangeItem): boolean {
  return events[0]?.type === 'renew'
}

export function bytesOf(changes: readonly Change[]): number {
  let bytes = 0
  for (const change of changes) bytes += changeBytes(change)
  return bytes
}
