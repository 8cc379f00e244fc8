import type { NodeHistory, NodeInfo, RangeInfo, RangesPage } from '@cordillera/api'
import { CordilleraError } from '@cordillera/base'
import { messageOf, version } from '@cordillera/runtime'
import { type ApiClient, queryOf } from '../http/api-client.js'
import { Redactor } from './redactor.js'

export interface BundleOptions {
  readonly withKeys: boolean
  readonly profileMs: number | undefined
  /** Applies to each request. */
  readonly timeoutMs: number
}

/** An outage affects many ranges in the same way, and each explanation costs the driver time. */
const EXPLAINED_RANGES_MAX = 50
/** A request that has timed out may end slightly before the deadline. */
const TIMER_SLACK_MS = 50
/** A healthy follower of a busy range is always some entries behind, so a small lag is normal. */
const LAG_ENTRIES_MAX = 1_024

/** Collects the files of a debug bundle. A part that fails is listed in `missing.txt`. */
export class DebugBundle {
  readonly files = new Map<string, string>()
  readonly missing: string[] = []
  readonly #client: ApiClient
  readonly #options: BundleOptions
  readonly #redactor: Redactor
  readonly #answered: number[] = []
  #firstError: unknown

  constructor(client: ApiClient, options: BundleOptions) {
    this.#client = client
    this.#options = options
    this.#redactor = new Redactor(options)
  }

  /** Rejects only if nothing at all could be collected. */
  async collect(): Promise<void> {
    const createdAt = new Date().toISOString()
    const documents = ['cluster', 'operators', 'settings'].map((name) => this.#copy(`${name}.json`, name))
    documents.push(this.#copy('settings-chosen.json', 'settings/chosen'))
    await Promise.all([...documents, this.#addNodes(), this.#addRanges()])
    if (this.files.size === 0) throw this.#firstError
    // Starting the profiler pauses a node, so it must not happen on a majority at once.
    const { profileMs } = this.#options
    if (profileMs !== undefined) for (const nodeId of this.#answered) await this.#addProfile(nodeId, profileMs)
    this.#addJson('bundle.json', { createdAt, version, withKeys: this.#options.withKeys })
    this.files.set(
      'missing.txt',
      this.missing
        .sort()
        .map((line) => `${line}\n`)
        .join(''),
    )
  }

  async #addNodes(): Promise<void> {
    const list = await this.#copy<{ nodes: NodeInfo[] }>('nodes.json', 'nodes')
    if (list !== undefined && list.nodes.length > 0) {
      const members = list.nodes.filter(({ state }) => state !== 'decommissioned')
      await Promise.all(members.map(({ nodeId }) => this.#addNode(nodeId)))
    } else {
      // A node that has not joined knows no other node, but it has its own history.
      await this.#addHistory('nodes/local', 'history')
    }
  }

  async #addNode(nodeId: number): Promise<void> {
    if (await this.#addHistory(`nodes/${nodeId}`, `history?node=${nodeId}`)) this.#answered.push(nodeId)
  }

  async #addProfile(nodeId: number, profileMs: number): Promise<void> {
    const file = `nodes/${nodeId}/cpu.cpuprofile`
    const timeoutMs = profileMs + 3 * this.#options.timeoutMs
    const profile = await this.#fetch(
      file,
      `nodes/${nodeId}/profile?durationMs=${profileMs}`,
      { method: 'POST' },
      timeoutMs,
    )
    if (profile !== undefined) this.files.set(file, JSON.stringify(profile))
  }

  async #addHistory(folder: string, target: string): Promise<boolean> {
    const history = await this.#fetch<NodeHistory>(folder, target)
    if (history === undefined) return false
    this.files.set(`${folder}/events.jsonl`, history.events.map((event) => this.#redactor.json(event)).join(''))
    this.files.set(`${folder}/metrics.csv`, formatCsv(history.metrics))
    return true
  }

  async #addRanges(): Promise<void> {
    const [doctor, ranges] = await Promise.all([
      this.#copy<{ findings: { ranges: number[] }[] }>('findings.json', 'doctor'),
      this.#listRanges(),
    ])
    if (ranges.length > 0) this.#addJson('ranges.json', { ranges })
    const named = doctor?.findings.flatMap((finding) => finding.ranges) ?? []
    const sick = [...new Set([...named, ...ranges.filter(isSick).map(({ rangeId }) => rangeId)])]
    // Each explanation makes the leader of the system range evaluate every range. Many at once
    // would stall it, and all writes with it.
    const deadlineMs = performance.now() + this.#options.timeoutMs
    let skipped = sick.length
    for (const rangeId of sick.slice(0, EXPLAINED_RANGES_MAX)) {
      await this.#copy(`explain/${rangeId}.json`, `ranges/${rangeId}/explain`)
      skipped--
      if (performance.now() >= deadlineMs - TIMER_SLACK_MS) break
    }
    if (skipped > 0) this.missing.push(`explain: ${skipped} more ranges are unhealthy; see cordillera range explain`)
  }

  async #listRanges(cursor?: string): Promise<readonly RangeInfo[]> {
    const page = await this.#fetch<RangesPage>('ranges.json', `ranges${queryOf({ cursor })}`)
    if (page === undefined) return []
    return page.cursor === undefined ? page.ranges : page.ranges.concat(await this.#listRanges(page.cursor))
  }

  async #copy<T>(file: string, target: string): Promise<T | undefined> {
    const document = await this.#fetch<T>(file, target)
    if (document !== undefined) this.#addJson(file, document)
    return document
  }

  #addJson(file: string, document: unknown): void {
    this.files.set(file, this.#redactor.json(document, 2))
  }

  async #fetch<T>(
    file: string,
    target: string,
    request = {},
    timeoutMs = this.#options.timeoutMs,
  ): Promise<T | undefined> {
    const signal = AbortSignal.timeout(timeoutMs)
    try {
      return await this.#client.json<T>(`/v1/admin/${target}`, { signal, ...request })
    } catch (cause) {
      const detail = `no answer within ${timeoutMs} ms; try another --endpoint or a longer --timeout`
      const error = signal.aborted ? new CordilleraError('UNAVAILABLE', { detail }) : cause
      this.#firstError ??= error
      this.missing.push(`${file}: ${this.#redactor.text(messageOf(error))}`)
      return undefined
    }
  }
}

function isSick({ leader, replicas }: RangeInfo): boolean {
  return leader === null || replicas.some(({ lag }) => lag === null || lag > LAG_ENTRIES_MAX)
}

function formatCsv({ names, samples }: NodeHistory['metrics']): string {
  const heading = names.map((name) => `"${name.replaceAll('"', '""')}"`)
  const rows = samples.map((sample) => names.map((_, column) => sample[column] ?? ''))
  return [heading, ...rows].map((row) => `${row.join()}\n`).join('')
}
