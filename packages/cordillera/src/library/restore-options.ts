import type { CopyOptions, PartOptions } from '@cordillera/database'

export interface RestoreOptions extends PartOptions, CopyOptions {
  /**
   * A time as a `Date` or in milliseconds since 1970, or a version such as `at` of a backup.
   * Defaults to the newest saved moment.
   */
  readonly at?: Date | number | undefined
  /** Write the selected keyspace under this name. Needs `keyspace` or `prefix`. */
  readonly toKeyspace?: string
  /**
   * If the target has keys among the selected ones: `refuse` (the default) fails with `CONFLICT`,
   * `keep` writes only the missing keys, and `replace` also overwrites and deletes.
   */
  readonly existing?: 'refuse' | 'keep' | 'replace' | undefined
  /**
   * Settings, users and roles. `missing` writes the settings if the target never changed any, and
   * the users and roles if it has none. It is the default, except for a part, which has `skip`.
   * Tokens that are known to be revoked never return, and revoked rights only with `replace`.
   */
  readonly config?: 'missing' | 'replace' | 'skip' | undefined
  /** Check the files and compare them with the target, but write nothing. Defaults to false. */
  readonly dryRun?: boolean | undefined
  /** Restore a moment from the future, although versions then go back. Defaults to false. */
  readonly ignoreClock?: boolean | undefined
}
