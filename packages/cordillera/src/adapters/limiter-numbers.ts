interface Group {
  created: number
  /** How many limiters there were at the first hit. */
  size?: number
}

const groupsByDatabase = new WeakMap<object, Map<string, Group>>()

/**
 * Numbers the rate limiters of a database that nothing else tells apart, in the order in which they
 * are created. That order is the same in every process of an application.
 *
 * After the first hit, the numbers repeat. A limiter that is created again, for a request or after
 * a hot reload, must find its counters, or it would let everybody through.
 */
export function numberLimiter(db: object, groupName: string): { readonly number: number; onHit(): void } {
  const groups = groupsByDatabase.get(db) ?? new Map<string, Group>()
  const group = groups.get(groupName) ?? { created: 0 }
  groupsByDatabase.set(db, groups.set(groupName, group))
  return {
    number: group.created++ % (group.size ?? group.created),
    onHit() {
      group.size ??= group.created
    },
  }
}
