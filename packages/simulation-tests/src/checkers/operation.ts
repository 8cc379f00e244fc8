/**
 * One operation on one key, as its client observed it. It precedes another only if it returned
 * strictly before the other was invoked. All times come from one clock, in any unit.
 *
 * `returnedAt` is Infinity if the outcome is unknown. Such a write may take effect at any time
 * after its invocation, or never. Such a read is ignored.
 */
export interface Operation {
  readonly client: number
  readonly key: string
  readonly kind: 'put' | 'delete' | 'get'
  /** The value written or read. Null for a delete or an absent key. */
  readonly value: string | null
  /** The previous value that a conditional put requires. Null requires an absent key. */
  readonly expected?: string | null | undefined
  readonly invokedAt: number
  readonly returnedAt: number
}

export function describeOperation(operation: Operation): string {
  const { client, kind, value, expected, invokedAt, returnedAt } = operation
  const shown = value === null ? 'nothing' : JSON.stringify(value)
  const what = kind === 'get' ? `get=${shown}` : kind === 'delete' ? 'delete' : `put ${shown}`
  const condition = expected === undefined ? '' : ` if ${expected === null ? 'nothing' : JSON.stringify(expected)}`
  return `client ${client} ${what}${condition} [${invokedAt}, ${Number.isFinite(returnedAt) ? returnedAt : 'unknown'}]`
}
