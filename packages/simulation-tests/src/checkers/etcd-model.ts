import { countWhile, type Version } from '@cordillera/base'

/** A key-value pair in plain text. A deletion has the `version` 0. */
export interface Entry {
  readonly key: string
  readonly value: string
  readonly createRevision: Version
  readonly modRevision: Version
  readonly version: number
  readonly lease: number
}

/** Without `end`, a single key. */
export interface Keys {
  readonly key: string
  readonly end?: string | undefined
}

export type Step =
  | ({ readonly kind: 'range' } & Keys)
  | ({ readonly kind: 'delete'; readonly prevKv: boolean } & Keys)
  | {
      readonly kind: 'put'
      readonly prevKv: boolean
      readonly key: string
      readonly value: string
      readonly lease: number
    }

export interface Txn {
  readonly compare: readonly Pick<Entry, 'key' | 'modRevision'>[]
  readonly success: readonly Step[]
  readonly failure: readonly Step[]
}

export interface Answer {
  readonly revision: Version
  readonly succeeded: boolean
  /** For each step, the entries that it has read or replaced. */
  readonly results: readonly (readonly Entry[])[]
}

/** A request that was not refused. */
export interface TxnRecord {
  readonly txn: Txn
  /** The highest revision that any client had seen before the request. */
  readonly after: Version
  /** Undefined if the outcome is unknown. */
  readonly answer: Answer | undefined
}

export interface Change {
  readonly entry: Entry
  readonly previous: Entry | undefined
}

/** A list at the revision `since`, and the events that a watch has delivered after it. */
export interface WatchRecord extends Keys {
  readonly prevKv: boolean
  readonly only: 'puts' | 'deletes' | undefined
  readonly listed: readonly Entry[]
  readonly since: Version
  readonly changes: Change[]
  through: Version
}

/** Sorted by key. */
type State = readonly Entry[]

/**
 * Replays one watch of all keys, and checks that a sequential etcd explains it together with every
 * answer and every other watch. It skips what lies outside of the watch's revisions.
 */
export class EtcdModel {
  readonly #log: WatchRecord
  readonly #states: { readonly revision: Version; state: State }[]

  constructor(log: WatchRecord) {
    this.#log = log
    this.#states = [{ revision: log.since, state: log.listed }]
    for (const { entry } of log.changes) {
      const { revision, state } = this.#states.at(-1)!
      if (revision === entry.modRevision) this.#states.pop()
      this.#states.push({ revision: entry.modRevision, state: withEntry(state, entry) })
    }
  }

  covers(revision: Version): boolean {
    return revision > this.#log.since && revision <= this.#log.through
  }

  /** Yields the violations. `onLeaseEnd` gets the revisions that only the end of a lease explains. */
  *checkTxns(records: readonly TxnRecord[], onLeaseEnd: (lease: number, revision: Version) => void): Generator<string> {
    const written = new Set<Version>()
    for (const { txn, answer } of records) {
      if (answer === undefined || !this.covers(answer.revision)) continue
      const { revision } = answer
      const before = this.#stateAt(revision - 1)
      const expected = evaluate(txn, before, revision)
      const found = { answer, state: this.#stateAt(revision) }
      if (!isSame(found, expected)) yield `${show(txn)} gave ${show(found)}, not ${show(expected)}`
      if (expected.state === before) continue
      if (written.has(revision)) yield `two writes have the revision ${revision}`
      written.add(revision)
    }
    const unknown = records.filter(({ answer }) => answer === undefined)
    for (const { revision, state } of this.#states.slice(1)) {
      if (written.has(revision)) continue
      const before = this.#stateAt(revision - 1)
      const cause = unknown.findIndex(
        ({ txn, after }) => after < revision && isSame(evaluate(txn, before, revision).state, state),
      )
      // Values are unique, but several requests could explain one deletion.
      if (cause >= 0 && state.some(({ modRevision }) => modRevision === revision)) unknown.splice(cause, 1)
      if (cause >= 0) continue
      const lease = before.find((entry) => !state.includes(entry))?.lease
      const rest = before.filter((entry) => entry.lease !== lease)
      if (lease && isSame(rest, state)) onLeaseEnd(lease, revision)
      else yield `nothing explains the step from ${show(before)} to ${show(state)} at ${revision}`
    }
  }

  /** Yields the violations. */
  *checkWatch(watch: WatchRecord): Generator<string> {
    const { since, through, only, prevKv, listed } = watch
    if (this.covers(since) && !isSame(listed, select(this.#stateAt(since), watch))) {
      yield `the list at ${since} is wrong: ${show(listed)}`
    }
    const all = this.#log.changes.map(({ entry }) => entry)
    const expected = select(all, watch)
      .filter(({ modRevision }) => modRevision > since && modRevision <= through)
      .filter(({ version }) => only !== (version === 0 ? 'puts' : 'deletes'))
      .map((entry) => ({
        entry,
        previous: prevKv ? select(this.#stateAt(entry.modRevision - 1), entry)[0] : undefined,
      }))
    const found = watch.changes.filter(({ entry }) => this.covers(entry.modRevision))
    const i = [...expected, undefined].findIndex((change, i) => !isSame(change, found[i]))
    if (i >= 0) yield `a watch delivered ${show(found[i])}, not ${show(expected[i])}`
  }

  #stateAt(at: Version): State {
    return this.#states[countWhile(this.#states, ({ revision }) => revision <= at) - 1]!.state
  }
}

function evaluate(
  { compare, success, failure }: Txn,
  state: State,
  revision: Version,
): { answer: Answer; state: State } {
  const succeeded = compare.every((one) => (select(state, one)[0]?.modRevision ?? 0) === one.modRevision)
  const results = (succeeded ? success : failure).map((step) => {
    const found = select(state, step)
    if (step.kind === 'range') return found
    if (step.kind === 'put') {
      const { key, value, lease } = step
      const { createRevision = revision, version = 0 } = found[0] ?? {}
      state = withEntry(state, { key, value, createRevision, modRevision: revision, version: version + 1, lease })
    } else if (found.length > 0) state = state.filter((entry) => !found.includes(entry))
    return step.prevKv ? found : []
  })
  return { answer: { revision, succeeded, results }, state }
}

function select(entries: readonly Entry[], { key, end = `${key}\x00` }: Keys): Entry[] {
  return entries.filter((entry) => entry.key >= key && entry.key < end)
}

function withEntry(state: State, entry: Entry): State {
  const others = state.filter(({ key }) => key !== entry.key)
  return entry.version === 0 ? others : [...others, entry].sort((a, b) => (a.key < b.key ? -1 : 1))
}

function show(value: unknown): string {
  return JSON.stringify(value)
}

function isSame(a: unknown, b: unknown): boolean {
  return show(a) === show(b)
}
