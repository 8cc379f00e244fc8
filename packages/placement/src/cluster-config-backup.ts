import { CordilleraError, type Key, keyAfter, prefixEnd, type Version } from '@cordillera/base'
import { type AccessRecord, isKeyspaceName, systemKey, TIMESTAMPS_PER_MS } from '@cordillera/ranges'
import { tryParseJson } from '@cordillera/router'
import { defineRpc, type Infer, parse, type RpcMethod, schema } from '@cordillera/rpc'
import * as v from 'valibot'
import { ACCESS_KEY, type AccessControlTable, checkAccessRecord } from './access/access-control-table.js'
import type { PlacementContext } from './placement-context.js'
import { checkSettings, hasChoices, restoredOver, SETTINGS_KEY } from './tables/cluster-settings.js'
import { retryOnConflict } from './tables/retry-on-conflict.js'
import type { SystemRowRefresher } from './tables/system-row-refresher.js'

/** Longer than for other calls, because a restore may write a row for each of many keyspaces. */
const TIMEOUT_MS = 20_000
/** Half of the largest body of a call, because the text travels in one. */
const CONFIG_CHARS_MAX = 4 << 20
/** Bounds the rows that one call reads or writes. All names must also fit `CONFIG_CHARS_MAX`. */
const KEYSPACES_MAX = 50_000
/** Concurrent writes share syncs. This many stay well below the router's limit on operations. */
const ROWS_AT_ONCE = 512
const KEYSPACE_PREFIX = `${systemKey('keyspace')}\x00`
const BACKUP_KEY = systemKey('backup')
const TOPIC = 'backup'
/**
 * A `follow` counts as retired this long after the history has lost its place. Until then, an
 * administrator has a day to notice that it has stopped.
 */
const RETIRED_MS = 24 * 3_600_000

/** Clients may not touch the system range, so these calls are their way to it. */
const forAdministrators = { allowed: 'all-clients', timeoutMs: TIMEOUT_MS } as const
/** It travels as JSON text, because the body of a client's call may have only a few items. */
const configText = v.pipe(v.string(), v.maxLength(CONFIG_CHARS_MAX))
const configSchema = v.object({
  settings: v.unknown(),
  access: v.unknown(),
  keyspaces: v.pipe(v.array(v.pipe(v.string(), v.check(isKeyspaceName))), v.maxLength(KEYSPACES_MAX)),
})

const READ_CONFIG = defineRpc({ name: 'read-config', request: schema.id, reply: configText, ...forAdministrators })

type ConfigWrite = Infer<typeof configWrite>
const configWrite = v.object({ config: configText, replaces: v.boolean(), isDryRun: v.boolean() })

/** Replies with what it wrote: `settings`, `keyspace NAME`, `role NAME` and `user NAME`. */
const WRITE_CONFIG = defineRpc({
  name: 'write-config',
  request: configWrite,
  reply: v.array(v.string()),
  ...forAdministrators,
})

const RECORD_BACKUP = defineRpc({
  name: 'record-backup',
  request: schema.id,
  reply: schema.nothing,
  ...forAdministrators,
})

/** How far a `backup follow` has saved the changes. Its keyspace is null if it follows all. */
type FollowMark = Infer<typeof followMark>
const followMark = v.object({ keyspace: v.nullable(v.pipe(v.string(), v.check(isKeyspaceName))), upTo: schema.id })

const RECORD_FOLLOW = defineRpc({
  name: 'record-follow',
  request: followMark,
  reply: schema.nothing,
  ...forAdministrators,
})

type BackupRow = Infer<typeof backupRow>
const backupRow = v.object({ at: v.number(), follows: v.array(followMark) })

type CallRpc = <Request, Reply>(method: RpcMethod<Request, Reply>, request: Request) => Promise<Reply>

/** The calls of {@link ClusterConfigBackup}, for a node or a client. An outage fails them. */
export interface ConfigRpcs {
  readonly clusterId: string
  readonly nodeCount: () => number
  /** Resolves to the system rows that a backup carries, as they were at this timestamp. */
  readConfig(at: Version): Promise<string>
  /** Restores such rows. */
  writeConfig(write: ConfigWrite): Promise<Infer<typeof WRITE_CONFIG.reply>>
  /** Notes that a backup of everything was made at this timestamp. */
  recordBackup(at: Version): Promise<unknown>
  /** Notes how far a `backup follow` has got. */
  recordFollow(mark: FollowMark): Promise<unknown>
}

export function configRpcs(clusterId: string, call: CallRpc, nodeCount: () => number): ConfigRpcs {
  return {
    clusterId,
    nodeCount,
    readConfig: (at: Version) => call(READ_CONFIG, at),
    writeConfig: (write: ConfigWrite) => call(WRITE_CONFIG, write),
    recordBackup: (at: Version) => call(RECORD_BACKUP, at),
    recordFollow: (mark: FollowMark) => call(RECORD_FOLLOW, mark),
  }
}

export interface ClusterConfigBackupDeps
  extends Pick<PlacementContext, 'rpc' | 'router' | 'table' | 'stateStore' | 'clock'> {
  readonly rows: SystemRowRefresher
  readonly access: AccessControlTable
  /** A standalone node has no findings or metrics, and should not wake up to poll for them. */
  readonly isStandalone: boolean
}

/** The system rows that a backup carries, and the row that says how far backups have got. */
export class ClusterConfigBackup {
  /** The time of the newest backup of everything, by the oracle's clock, or 0. */
  lastBackupMs = 0
  readonly #deps: ClusterConfigBackupDeps
  #follows: readonly FollowMark[] = []

  constructor(deps: ClusterConfigBackupDeps) {
    this.#deps = deps
    const { rpc, rows, table } = deps
    rpc.handle(READ_CONFIG, (at, _, login) => {
      login?.requireRole('admin', 'a backup of everything')
      login?.audit('admin-command', { command: 'read-config' })
      return this.#read(at)
    })
    rpc.handle(WRITE_CONFIG, (write, _, login) => {
      login?.requireRole('admin', 'restoring users and settings')
      if (!write.isDryRun) login?.audit('admin-command', { command: 'write-config', replaces: write.replaces })
      return this.#write(write)
    })
    rpc.handle(RECORD_BACKUP, (at, _, login) => {
      login?.requireRole('admin', 'a backup of everything')
      return this.#record(at)
    })
    rpc.handle(RECORD_FOLLOW, (mark, _, login) => {
      login?.requireRole('admin', 'reporting the progress of backup follow')
      return this.#record(mark.keyspace === null ? mark.upTo : 0, mark)
    })
    if (deps.isStandalone) return
    rows.watch(TOPIC, async () => {
      const { at, follows } = backupRowOf((await table.get(BACKUP_KEY))?.value)
      this.lastBackupMs = Math.floor(at / TIMESTAMPS_PER_MS)
      this.#follows = follows
    })
  }

  /**
   * The fraction of this store's watch history that each `follow` has yet to save, by age or by
   * size. From 1 on, the store may drop changes that it needs.
   */
  followLags(): { keyspace: string | null; savedAtMs: number; fraction: number }[] {
    const { clock, stateStore } = this.#deps
    const { watchHistoryMs, watchHistoryBytesMax } = stateStore.changes.limits
    return this.#withoutRetired(this.#follows, clock.wallMs() * TIMESTAMPS_PER_MS).map(({ keyspace, upTo }) => {
      const savedAtMs = Math.floor(upTo / TIMESTAMPS_PER_MS)
      const byAge = (clock.wallMs() - savedAtMs) / watchHistoryMs
      return {
        keyspace,
        savedAtMs,
        fraction: Math.max(byAge, stateStore.changes.bytesAfter(upTo) / watchHistoryBytesMax),
      }
    })
  }

  #withoutRetired(marks: readonly FollowMark[], now: Version): FollowMark[] {
    const keptMs = this.#deps.stateStore.changes.limits.watchHistoryMs + RETIRED_MS
    return marks.filter(({ upTo }) => now - upTo < keptMs * TIMESTAMPS_PER_MS)
  }

  async #read(at: Version): Promise<string> {
    const { router, clock } = this.#deps
    const deadlineMs = clock.now() + TIMEOUT_MS / 2
    const span = { start: KEYSPACE_PREFIX, end: prefixEnd(KEYSPACE_PREFIX)! }
    const plan = { at, isBackground: true, reverse: false, limit: KEYSPACES_MAX, bytesMax: CONFIG_CHARS_MAX }
    const { entries, more } = await router.scan({ values: false, ...span, ...plan }, deadlineMs)
    // `backup follow` reads again just before this version, and so finds every earlier change.
    let changedAt: Version = 0
    const read = async (key: Key): Promise<unknown> => {
      const [found] = (await router.scan({ start: key, end: keyAfter(key), values: true, ...plan }, deadlineMs)).entries
      changedAt = Math.max(changedAt, found?.version ?? 0)
      return found === undefined ? null : tryParseJson(found.value)
    }
    const keyspaces = entries.map(({ key }) => key.slice(KEYSPACE_PREFIX.length))
    const [settings, access] = [await read(SETTINGS_KEY), await read(ACCESS_KEY)]
    const text = JSON.stringify({ settings, access, keyspaces, changedAt })
    if (!more && text.length <= CONFIG_CHARS_MAX) return text
    throw new CordilleraError('CONFLICT', { detail: 'there are too many keyspaces for one backup; back up each one' })
  }

  /** Checks everything before it writes anything. Users come last, because they allow logins. */
  async #write({ config, replaces, isDryRun }: ConfigWrite): Promise<string[]> {
    const { table, access } = this.#deps
    const given = parse(configSchema, tryParseJson(Buffer.from(config)), 'CORRUPT', 'configuration')
    const settings = given.settings === null ? null : checkSettings(given.settings)
    const record = given.access === null ? null : checkAccessRecord(given.access)
    const written: string[] = []
    /** Returns true if the row gets the value. */
    const set = (key: Key, value: object, mayReplace: (stored: unknown) => boolean): Promise<boolean> =>
      retryOnConflict(async () => {
        const row = await table.get(key)
        if (row !== undefined && !mayReplace(row.value)) return false
        const next = key === SETTINGS_KEY ? restoredOver(row?.value, value) : value
        if (!isDryRun) await table.put(key, next, row?.version ?? 0)
        return true
      })
    for (let from = 0; from < given.keyspaces.length; from += ROWS_AT_ONCE) {
      const names = given.keyspaces.slice(from, from + ROWS_AT_ONCE)
      const areNew = await Promise.all(
        names.map((name) => set(KEYSPACE_PREFIX + name, { keyspace: name }, () => false)),
      )
      written.push(...names.filter((_, i) => areNew[i]).map((name) => `keyspace ${name}`))
    }
    if (
      (hasChoices(settings) || replaces) &&
      (await set(SETTINGS_KEY, settings ?? {}, (old) => replaces || !hasChoices(old)))
    ) {
      written.push('settings')
    }
    const next = record ?? { users: [], roles: [] }
    if ((record !== null || replaces) && (await set(ACCESS_KEY, next, (stored) => replaces || isEmpty(stored)))) {
      written.push(...next.roles.map(({ name }) => `role ${name}`), ...next.users.map(({ name }) => `user ${name}`))
      if (!isDryRun) await access.announce()
    }
    return written
  }

  async #record(at: Version, mark?: FollowMark): Promise<undefined> {
    const { table, rows } = this.#deps
    await retryOnConflict(async () => {
      const { value, version = 0 } = (await table.get(BACKUP_KEY)) ?? {}
      const known = backupRowOf(value)
      const follows = this.#withoutRetired(known.follows, version).filter(({ keyspace }) => keyspace !== mark?.keyspace)
      if (mark !== undefined) follows.push(mark)
      // No backup is newer than the row that records it, so a false report cannot stay.
      await table.put(BACKUP_KEY, { at: known.at > version ? at : Math.max(known.at, at), follows }, version)
    })
    await rows.announce(TOPIC)
  }
}

function backupRowOf(value: unknown): BackupRow {
  return v.is(backupRow, value) ? value : { at: 0, follows: [] }
}

function isEmpty(stored: unknown): boolean {
  const record = stored as AccessRecord | undefined
  return record?.users.length === 0 && record.roles.length === 0
}
