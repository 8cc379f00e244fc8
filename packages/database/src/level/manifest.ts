/** The features of `classic-level`, except `getSync`. */
const MANIFEST = {
  encodings: { buffer: true, utf8: true, view: true },
  has: true,
  createIfMissing: true,
  errorIfExists: true,
  explicitSnapshots: true,
  additionalMethods: { approximateSize: true, compactRange: true },
  signals: { iterators: true },
} as const

const TRANSACTION_MANIFEST = { ...MANIFEST, additionalMethods: {} } as const
const REMOTE_MANIFEST = { ...MANIFEST, createIfMissing: false, errorIfExists: false } as const
const STANDALONE_MANIFEST = { ...MANIFEST, getSync: true } as const

interface Kind {
  readonly scope?: object
  readonly isRemote?: boolean
  readonly isStandalone?: boolean
}

/** The features that a database reports in `supports`. */
export function manifestOf(deps: Kind | undefined) {
  if (deps === undefined) throw new TypeError('Use open(location) or new ClassicLevel(location)')
  if (deps.scope) return TRANSACTION_MANIFEST
  return deps.isRemote ? REMOTE_MANIFEST : deps.isStandalone ? STANDALONE_MANIFEST : MANIFEST
}
