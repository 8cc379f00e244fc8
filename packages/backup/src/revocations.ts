import { Buffer } from 'node:buffer'
import { isTransientOrUnknown, needsNewSnapshot, type Version } from '@cordillera/base'
import { AccessGrants, type AccessRecord, type Grant, SYSTEM_SPAN, tokenIdOf } from '@cordillera/ranges'
import { tryParseJson } from '@cordillera/router'
import * as v from 'valibot'
import type { BackupJobContext } from './backup-job-context.js'
import type { Backup } from './catalog.js'
import { configPeriodIn } from './config-log.js'
import { LOG_NAME } from './format.js'
import type { BackupStore } from './host.js'
import { isProblem, tryFile, tryReadManifest } from './location.js'
import { type BackupLogSegment, listLog, readLogFile } from './log.js'
import { describePart } from './part.js'

const token = v.looseObject({ hash: v.string(), createdMs: v.number(), expiresMs: v.nullable(v.number()) })
const grant = v.looseObject({
  access: v.picklist(['read', 'write']),
  keyspace: v.string(),
  prefix: v.string(),
  wholeParts: v.optional(v.boolean()),
})
/** Matches the configuration of a cluster that has ever had a user or a role. */
const withAccess = v.looseObject({
  access: v.looseObject({
    users: v.array(v.looseObject({ name: v.string(), roles: v.array(v.string()), tokens: v.array(token) })),
    roles: v.array(v.looseObject({ name: v.string(), grants: v.array(grant) })),
  }),
  changedAt: v.optional(v.number()),
})

/** A configuration as JSON, and the last version at which it is known to have been in force. */
interface DatedConfig {
  readonly config: string
  readonly upTo: Version
}

/** Takes from a restored configuration what a later one shows to be revoked. It adds nothing. */
export class RevocationFilter {
  /** Describes each token, membership and grant that was taken. */
  readonly revoked: string[] = []
  /** Revocations after this version are unknown. */
  upTo: Version
  readonly #job: BackupJobContext
  readonly #original: string
  readonly #changedAt: Version
  readonly #tokensOnly: boolean
  #access: AccessRecord | undefined

  constructor(job: BackupJobContext, { config, upTo }: DatedConfig, { tokensOnly }: { tokensOnly: boolean }) {
    const parsed = tryParseConfig(config)
    this.#job = job
    this.#original = config
    this.#access = parsed?.access
    this.#changedAt = parsed?.changedAt ?? 0
    this.#tokensOnly = tokensOnly
    this.upTo = upTo
  }

  get config(): string {
    if (this.revoked.length === 0) return this.#original
    return JSON.stringify({ ...JSON.parse(this.#original), access: this.#access })
  }

  /**
   * Applies the newest configuration that the location has of the backup's cluster. A damaged later
   * file must not prevent the restore, so it only keeps {@link upTo} from advancing.
   */
  async applyLocation(root: string, backups: readonly Backup[], clusterId: string): Promise<void> {
    if (this.#access === undefined) return
    const restoredAt = this.upTo
    const whole = backups.filter(({ summary }) => summary?.part === null)
    for (const [id, series] of Map.groupBy(whole, ({ summary }) => summary!.clusterId)) {
      const later = await this.#readManifests(series.filter(({ summary }) => summary!.from > restoredAt))
      const logged = await readLogs(this.#job, root, series, later.at(-1)?.upTo ?? restoredAt)
      const configs = [...later, ...logged.configs]
      if (id === clusterId) {
        for (const config of [...later.slice(-1), ...logged.configs]) this.#apply(config)
        this.upTo = Math.max(this.upTo, logged.upTo)
      } else if (configs.length > 0) {
        // Another cluster may have got the same tokens from a restore, and revoked some of them.
        const tokens = configs.map(({ config }) => tokensIn(tryParseConfig(config)?.access))
        this.#dropTokens((hash) => !tokens.at(-1)!.has(hash) && tokens.some((had) => had.has(hash)))
      }
    }
  }

  /** Applies the present users of the target. */
  async applyTarget(store: BackupStore): Promise<void> {
    if (this.#access === undefined) return
    const read = async (): Promise<DatedConfig> => {
      const snapshot = await store.openSnapshot(undefined, [SYSTEM_SPAN])
      const config = await store.config.readConfig(snapshot.version).finally(() => snapshot.close())
      return { config, upTo: snapshot.version }
    }
    this.#apply(await this.#job.retry(read, (error) => isTransientOrUnknown(error) || needsNewSnapshot(error)))
  }

  /** Keeps only the last of equal configurations, so that memory does not grow with the backups. */
  async #readManifests(backups: readonly Backup[]): Promise<DatedConfig[]> {
    const configs: DatedConfig[] = []
    for (const { path } of backups) {
      const manifest = await tryReadManifest(this.#job, path)
      if (isProblem(manifest) || manifest.config === null) continue
      if (configs.at(-1)?.config === manifest.config) configs.pop()
      configs.push({ config: manifest.config, upTo: manifest.from })
    }
    return configs
  }

  #apply({ config, upTo }: DatedConfig): void {
    const later = tryParseConfig(config)
    // A cluster that has gone back in time lacks tokens that nobody revoked.
    if (later === undefined || (later.changedAt ?? upTo) < this.#changedAt) return
    const live = tokensIn(later.access)
    this.#dropTokens((hash) => !live.has(hash))
    if (!this.#tokensOnly) this.#dropRights(later.access)
    this.upTo = Math.max(this.upTo, upTo)
  }

  #dropTokens(isRevoked: (hash: string) => boolean): void {
    const users = this.#access!.users.map((user) => {
      const gone = user.tokens.filter(({ hash }) => isRevoked(hash))
      this.revoked.push(...gone.map(({ hash }) => `token ${tokenIdOf(hash)} of user ${user.name}`))
      return { ...user, tokens: user.tokens.filter((token) => !gone.includes(token)) }
    })
    this.#access = { ...this.#access!, users }
  }

  #dropRights(later: AccessRecord): void {
    const rolesOf = new Map(later.users.map(({ name, roles }) => [name, roles]))
    const users = this.#access!.users.map((user) => {
      const held = rolesOf.get(user.name) ?? []
      const gone = held.includes('admin') ? [] : user.roles.filter((role) => !held.includes(role))
      this.revoked.push(...gone.map((role) => `role ${role} of user ${user.name}`))
      return { ...user, roles: user.roles.filter((role) => !gone.includes(role)) }
    })
    const grantsOf = new Map(later.roles.map(({ name, grants }) => [name, grants]))
    const roles = this.#access!.roles.map((role) => {
      const held = new AccessGrants(grantsOf.get(role.name) ?? [])
      const grants = role.grants.flatMap((grant): Grant[] => {
        if (held.includes(grant)) return [grant]
        this.revoked.push(`${grant.access} access of role ${role.name} to ${describePart(grant)}`)
        const readOnly = { ...grant, access: 'read' } as const
        return held.includes(readOnly) ? [readOnly] : []
      })
      return { ...role, grants }
    })
    this.#access = { users, roles }
  }
}

function tryParseConfig(config: string): v.InferOutput<typeof withAccess> | undefined {
  const parsed = tryParseJson(Buffer.from(config))
  return v.is(withAccess, parsed) ? parsed : undefined
}

function tokensIn(access: AccessRecord | undefined): Set<string> {
  return new Set(access?.users.flatMap(({ tokens }) => tokens.map(({ hash }) => hash)))
}

/**
 * Reads the logs of a series backwards, until it finds a configuration or reaches `after`. Resolves
 * to that configuration, if any, and to the version up to which the logs show no further change.
 */
async function readLogs(job: BackupJobContext, root: string, series: readonly Backup[], after: Version) {
  let upTo = 0
  let next: BackupLogSegment | undefined
  for (const segment of (await listSegments(job, root, series)).reverse()) {
    const periods = await tryFile(job, root, () => readPeriods(job, segment))
    // A segment that is lost or damaged may have had a change.
    if (isProblem(periods) || next?.after !== segment.upTo) upTo = 0
    next = segment
    if (isProblem(periods) || periods.length === 0) {
      if (segment.upTo <= after) break
      continue
    }
    for (const period of periods.filter((one) => one.upTo > 0).reverse()) {
      if (period.upTo <= after) return { configs: [], upTo }
      upTo = Math.max(upTo, period.upTo)
      if (period.config !== '') return { configs: [{ config: period.config, upTo }], upTo }
    }
  }
  return { configs: [], upTo: next !== undefined && next.after <= after ? upTo : 0 }
}

/** Oldest first. It includes a log whose first base is not finished. */
async function listSegments(job: BackupJobContext, root: string, series: readonly Backup[]) {
  const prefix = series.findLast(({ log }) => log !== undefined)?.summary?.log?.split('-')[0]
  if (prefix === undefined) return []
  const names = (await job.files.list(`${root}/log`)).filter((name) => LOG_NAME.test(name) && name.startsWith(prefix))
  const logs = await Array.fromAsync(names, (name) => listLog(job, `${root}/log/${name}`))
  return logs.flatMap(({ segments }) => segments).sort((a, b) => a.upTo - b.upTo)
}

async function readPeriods(job: BackupJobContext, { files }: BackupLogSegment): Promise<DatedConfig[]> {
  const periods: DatedConfig[] = []
  for (const file of files) {
    for await (const page of readLogFile(job, file, null))
      periods.push(...page.flatMap((row) => configPeriodIn(row) ?? []))
  }
  return periods
}
