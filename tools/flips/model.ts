import { createHash } from 'node:crypto'

/** The data of every flip, and what a read of it may return. */

export const KEY_COUNT = 1_200
export const keyOf = (i: number) => `user:${String(i).padStart(6, '0')}`
const INDEXES = Array.from({ length: KEY_COUNT }, (_, i) => i)

/** JSON that compresses about as well as an application's. */
function documentOf(id: number, revision: number) {
  const hash = createHash('sha256').update(`${id} ${revision}`).digest('hex')
  return JSON.stringify({
    id,
    revision,
    name: `name-${hash.slice(0, 8)}`,
    email: `${hash.slice(8, 16)}@example.com`,
    plan: ['free', 'pro', 'team'][id % 3],
    createdAt: 1_700_000_000_000 + id * 7_919,
    address: { street: `${id % 977} Main Street`, city: 'Springfield', country: 'US' },
  })
}

const put = (i: number, revision: number) => ({ type: 'put' as const, key: keyOf(i), value: documentOf(i, revision) })
const del = (i: number) => ({ type: 'del' as const, key: keyOf(i), value: undefined })
const isDeleted = (i: number) => (i >= 200 && i < 450) || i % 11 === 0

/** Each batch becomes one table. A row that is lost from the second uncovers one of the first. */
export const BATCHES = [
  INDEXES.map((i) => put(i, 1)),
  INDEXES.flatMap<ReturnType<typeof put | typeof del>>((i) => (isDeleted(i) ? del(i) : i % 3 === 0 ? put(i, 2) : [])),
]

/** A deleted key has the value undefined. */
const LATEST = new Map(BATCHES.flat().map(({ key, value }) => [key, value]))

export interface Span {
  gte?: string | undefined
  lt?: string
  lte?: string
}

function contains({ gte = '', lt, lte }: Span, key: string) {
  return key >= gte && (lt === undefined || key < lt) && (lte === undefined || key <= lte)
}

export class ExpectedDataModel {
  /** Keys that a clear may or may not have deleted. */
  #doubtful = new Set<string>()

  /** A clear can fail halfway. */
  onClearing(span: Span) {
    for (const key of LATEST.keys()) if (contains(span, key)) this.#doubtful.add(key)
  }

  /** Returns the keys of the span that `found` has wrong. */
  wrongKeys(found: Map<string, string>, span: Span = {}) {
    const expected = [...LATEST.keys()].filter((key) => contains(span, key))
    const strays = [...found.keys()].filter((key) => !LATEST.has(key) || !contains(span, key))
    return [...expected.filter((key) => !this.isRight(key, found.get(key))), ...strays]
  }

  isRight(key: string, value: string | undefined) {
    return value === LATEST.get(key) || (value === undefined && this.#doubtful.has(key))
  }

  isRightCount(span: Span, count: number) {
    const keys = [...LATEST.keys()].filter((key) => contains(span, key) && LATEST.get(key) !== undefined)
    return count <= keys.length && count >= keys.filter((key) => !this.#doubtful.has(key)).length
  }
}
