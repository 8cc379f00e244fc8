import { type Clock, CordilleraError, type Key, prefixEnd, type Version } from '@cordillera/base'
import { type AccessRecord, isKeyspaceName, systemKey, TIMESTAMPS_PER_MS } from '@cordillera/ranges'
import { type Router, type SystemTable, tryParseJson } from '@cordillera/router'
import { type Call, type Calls, defineCall, type Infer, parse, schema } from '@cordillera/rpc'
import * as v from 'valibot'
import { ACCESS_KEY, type AccessTable, checkAccessRecord } from '../access/access-table.js'
import { checkSettings, SETTINGS_KEY } from './cluster-settings.js'
import { retryOnConflict } from './retry-on-conflict.js'
import type { RowMonitor } from './row-monitor.js'

const TIMEOUT_MS = 20_000
const CONFIG_CHARS_MAX = 4 << 20
const KEYSPACES_MAX = 50_000
const ROWS_AT_ONCE = 512
const KEYSPACE_PREFIX = `${systemKey('keyspace')}\x00`
const BACKUP_KEY = systemKey('backup')
const TOPIC = 'backup'

/** Clients may not touch the system range, so these calls are their way to it. */
const forAdministrators = { allowed: 'all-clients', timeoutMs: TIMEOUT_MS } as const
/** It travels as JSON text, because the body of a client's call may have only a few items. */
const configText = v.pipe(v.string(), v.maxLength(CONFIG_CHARS_MAX))
const configSchema = v.object({
  settings: v.unknown(),
  access: v.unknown(),
  keyspaces: v.pipe(v.array(v.pipe(v.string(), v.check(isKeyspaceName))), v.maxLength(KEYSPACES_MAX)),
})

const READ_CONFIG = defineCall({ name: 'read-config', request: schema.id, reply: configText, ...forAdministrators })

type ConfigWrite = Infer<typeof configWrite>
const configWrite = v.object({ config: configText, replaces: v.boolean(), isDryRun: v.boolean() })

/** Replies with what it wrote: `settings`, `keyspace NAME`, `role NAME` and `user NAME`. */
const WRITE_CONFIG = defineCall({
  name: 'write-config',
  request: configWrite,
  reply: v.array(v.string()),
  ...forAdministrators,
})

const RECORD_BACKUP = defineCall({
  name: 'record-backup',
  request: schema.id,
  reply: schema.nothing,
  ...forAdministrators,
})

type Ask = <Request, Reply>(call: Call<Request, Reply>, request: Request) => Promise<Reply>

/** The calls of {@link ConfigRows}, for a node or a client. Each makes one attempt. */
export function configCalls(clusterId: string, ask: Ask, nodeCount: () => number) {
  return {
    clusterId,
    nodeCount,
    readConfig: (at: Version) => ask(READ_CONFIG, at),
    writeConfig: (write: ConfigWrite) => ask(WRITE_CONFIG, write),
    recordBackup: (at: Version) => ask(RECORD_BACKUP, at),
  }
}

export type ConfigCalls = ReturnType<typeof configCalls>

export interface ConfigRowsDeps {
  readonly calls: Calls
  readonly clock: Clock
  readonly router: Pick<Router, 'getAt' | 'scan'>
  readonly table: SystemTable
  readonly rows: RowMonitor
  readonly access: AccessTable
  /** A standalone node has no findings or metrics, and should not wake up to poll for them. */
  readonly isStandalone: boolean
}

/** The system rows that a backup carries, and the row that says when the last one was taken. */
export class ConfigRows {
  /** The time of the newest backup of everything, by the oracle's clock, or 0. */
  lastBackupMs = 0
  readonly #deps: ConfigRowsDeps

  constructor(deps: ConfigRowsDeps) {
    this.#deps = deps
    const { calls, rows, table } = deps
    calls.handle(READ_CONFIG, (at, _, login) => {
      login?.requireRole('admin', 'a backup of everything')
      login?.audit('admin-command', { command: 'read-config' })
      return this.#read(at)
    })
    calls.handle(WRITE_CONFIG, (write, _, login) => {
      login?.requireRole('admin', 'restoring users and settings')
      if (!write.isDryRun) login?.audit('admin-command', { command: 'write-config', replaces: write.replaces })
      return this.#write(write)
    })
    calls.handle(RECORD_BACKUP, (at, _, login) => {
      login?.requireRole('admin', 'a backup of everything')
      return this.#recordBackup(at)
    })
    if (deps.isStandalone) return
    rows.watch(TOPIC, async () => {
      this.lastBackupMs = Math.floor(versionIn((await table.get(BACKUP_KEY))?.value) / TIMESTAMPS_PER_MS)
    })
  }

  async #read(at: Version): Promise<string> {
    const { router, clock } = this.#deps
    const deadlineMs = clock.now() + TIMEOUT_MS / 2
    const span = { start: KEYSPACE_PREFIX, end: prefixEnd(KEYSPACE_PREFIX)! }
    const plan = { ...span, reverse: false, limit: KEYSPACES_MAX, bytesMax: CONFIG_CHARS_MAX, values: false, at }
    // The scan comes first, because it refuses a version that was never issued.
    const { entries, more } = await router.scan(plan, deadlineMs)
    const read = async (key: Key): Promise<unknown> => {
      const found = await router.getAt(key, at, deadlineMs)
      return found === undefined ? null : tryParseJson(found.value)
    }
    const keyspaces = entries.map(({ key }) => key.slice(KEYSPACE_PREFIX.length))
    const text = JSON.stringify({ settings: await read(SETTINGS_KEY), access: await read(ACCESS_KEY), keyspaces })
    if (!more && text.length <= CONFIG_CHARS_MAX) return text
    throw new CordilleraError('CONFLICT', { detail: 'there are too many keyspaces for one backup; back up each one' })
  }

  /** Checks everything before it writes anything. Users come last, as they open the database. */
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
        if (!isDryRun) await table.put(key, value, row?.version ?? 0)
        return true
      })
    for (let from = 0; from < given.keyspaces.length; from += ROWS_AT_ONCE) {
      const names = given.keyspaces.slice(from, from + ROWS_AT_ONCE)
      const areNew = await Promise.all(
        names.map((name) => set(KEYSPACE_PREFIX + name, { keyspace: name }, () => false)),
      )
      written.push(...names.filter((_, i) => areNew[i]).map((name) => `keyspace ${name}`))
    }
    if ((settings !== null || replaces) && (await set(SETTINGS_KEY, settings ?? {}, () => replaces))) {
      written.push('settings')
    }
    const next = record ?? { users: [], roles: [] }
    if ((record !== null || replaces) && (await set(ACCESS_KEY, next, (stored) => replaces || isEmpty(stored)))) {
      written.push(...next.roles.map(({ name }) => `role ${name}`), ...next.users.map(({ name }) => `user ${name}`))
      if (!isDryRun) await access.announce()
    }
    return written
  }

  async #recordBackup(at: Version): Promise<undefined> {
    const { table, rows } = this.#deps
    await retryOnConflict(async () => {
      const row = await table.get(BACKUP_KEY)
      // No backup is newer than the row that records it, so a false report cannot stay.
      const known = versionIn(row?.value)
      if (at > known || known > (row?.version ?? 0)) await table.put(BACKUP_KEY, at, row?.version ?? 0)
    })
    await rows.announce(TOPIC)
  }
}

function versionIn(value: unknown): Version {
  return typeof value === 'number' ? value : 0
}

function isEmpty(stored: unknown): boolean {
  const record = stored as AccessRecord | undefined
  return record?.users.length === 0 && record.roles.length === 0
}
