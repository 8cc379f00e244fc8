interface Group {
  created: number
  /** How many limiters there were at the first hit. */
  createdEarly?: number
}

export interface LimiterNumber {
  readonly number: number
  /** True if the number may belong to another limiter elsewhere, so that it must not be used. */
  readonly isAmbiguous: boolean
  onHit(): void
}

const groupsByDatabase = new WeakMap<object, Map<string, Group>>()

/**
 * Numbers the rate limiters of a database that nothing else tells apart, in the order in which they
 * are created. Until the first hit, that order is the same in every process of an application.
 *
 * One more limiter after that also gets the same number everywhere, but any further one is
 * ambiguous. Requests may decide the order of the late ones. It may also be one limiter that is
 * created again for each request, and would let everybody through with new counters each time.
 */
export function numberLimiter(db: object, groupName: string): LimiterNumber {
  const groups = groupsByDatabase.get(db) ?? new Map<string, Group>()
  const group = groups.get(groupName) ?? { created: 0 }
  groupsByDatabase.set(db, groups.set(groupName, group))
  const number = group.created++
  return {
    number,
    isAmbiguous: group.createdEarly !== undefined && number > group.createdEarly,
    onHit() {
      group.createdEarly ??= group.created
    },
  }
}
