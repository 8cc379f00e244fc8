/** Why a user may not ask for this many replicas of each range. Undefined unless it is even. */
export function whyNotReplicaCount(count: unknown): string | undefined {
  if (typeof count !== 'number' || count < 2 || count % 2 !== 0) return undefined
  return `replicas must be an odd number. A write needs a majority, so ${count} replicas are no more available than ${count - 1}; choose ${count === 2 ? 3 : `${count - 1} or ${count + 1}`}`
}
