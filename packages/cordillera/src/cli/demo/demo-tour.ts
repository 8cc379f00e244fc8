import { readFile, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import type { ClusterSettings, Overview, OverviewNode, TourState } from '@cordillera/api'
import { ignoreCoded } from '@cordillera/base'
import { messageOf, rename } from '@cordillera/runtime'
import type { DemoCluster } from './demo-cluster.js'
import { type DemoLoad, KEYSPACE, retryRequest } from './demo-load.js'
import { type DemoNode, isSetAside } from './demo-node.js'

export interface TourOptions {
  readonly cluster: DemoCluster
  readonly load: DemoLoad
  readonly root: string
  /** The page should start the tour when it opens. */
  readonly isWaiting: boolean
  print(text: string): void
}

const STEPS: TourState['steps'] = [
  {
    id: 'split',
    title: 'One range becomes many',
    caption: 'We write 12 MiB and limit ranges to 1 MiB. The cluster splits them by itself, and spreads their leaders.',
  },
  {
    id: 'grow',
    title: 'A fourth node joins',
    caption: 'A new process starts with an empty disk. Replicas and leaders move to it while the load goes on.',
  },
  {
    id: 'kill',
    title: 'A node is killed',
    caption: 'The node with the most leaders gets SIGKILL. Each of its ranges elects a new leader.',
  },
  {
    id: 'recover',
    title: 'The node returns',
    caption: 'It catches up and leads again. Then we read back every write that was acknowledged.',
  },
]

/** Tiny ranges, so that the demo's 12 MiB split often. They must not merge again. */
const SETTINGS = { rangeSplitBytes: 1 << 20, rangeMergeBytes: 0 } satisfies Partial<ClusterSettings>
const SETTINGS_PATH = '/v1/admin/settings'
/** One more than a range has replicas, so that replicas have somewhere to move. */
const NODES = 4
/** The demo's 12 MiB need at least this many ranges of 1 MiB. */
const RANGES_MIN = 12
/** Enough to read a caption. */
const STEP_MS_MIN = 8_000
/** Only ends a tour that is stuck, so it allows for a slow machine. */
const WAIT_MS_MAX = 120_000
/** Small beside `STEP_MS_MIN`. Each poll makes a node collect an overview. */
const POLL_MS = 500
/** Ctrl-C waits for this. */
const RESTORE_MS = 5_000

/**
 * Shows splits, growth and a failure on real processes. It only changes settings, writes data, and
 * starts and kills nodes. Placement makes every split and move.
 */
export class DemoTour {
  state: TourState
  readonly #options: TourOptions
  /** Holds the user's settings while the tour has changed them, so that they survive a crash. */
  readonly #savedPath: string
  #stopping = new AbortController()
  #ended: Promise<void> = Promise.resolve()
  /** The node that the tour has killed, until the tour ends. */
  #victim: DemoNode | undefined

  constructor(options: TourOptions) {
    this.#options = options
    this.#savedPath = join(options.root, 'settings-before-tour')
    this.state = { state: options.isWaiting ? 'waiting' : 'idle', steps: STEPS, step: null, error: null }
  }

  start(): void {
    if (this.state.state === 'running') return
    this.state = { state: 'running', steps: STEPS, step: 0, error: null }
    this.#stopping = new AbortController()
    this.#ended = this.#run(this.#stopping.signal)
  }

  /** Starts the node that the tour has killed, and resolves when the settings are restored. */
  stop(): Promise<void> {
    if (this.state.state === 'waiting') this.state = { ...this.state, state: 'idle' }
    this.#stopping.abort()
    return this.#ended
  }

  /** Like {@link stop}, but for the end of the demo, when no node should start. */
  close(): Promise<void> {
    this.#victim = undefined
    return this.stop()
  }

  /** Forgets why the tour has failed. */
  dismissFailure(): void {
    if (this.state.state === 'failed') this.state = { ...this.state, state: 'idle', step: null, error: null }
  }

  /** If the cluster does not answer, the next start of the demo tries again. */
  async restoreSettings(): Promise<void> {
    const body = await readFile(this.#savedPath, 'utf8').catch(() => undefined)
    if (body === undefined) return
    const signal = AbortSignal.timeout(RESTORE_MS)
    try {
      await retryRequest(signal, () => this.#options.cluster.send(SETTINGS_PATH, { method: 'PUT', body, signal }))
      await rm(this.#savedPath, { force: true })
    } catch {
      this.#options.print(`The tour could not restore the settings ${body}. The next start will try again.`)
    }
  }

  async #run(signal: AbortSignal): Promise<void> {
    const { cluster, load, print } = this.#options
    const actions = {
      split: () => this.#split(signal),
      grow: () => this.#grow(signal),
      kill: () => this.#kill(signal),
      recover: () => this.#recover(this.#victim!, signal),
    }
    let end: Partial<TourState> = { state: 'done', step: null }
    try {
      for (const node of cluster.nodes) node.start()
      await this.#checkPlacement(signal)
      for (const [step, { id, title }] of STEPS.entries()) {
        this.state = { ...this.state, step }
        print(`Tour: ${title}.`)
        const shownUntilMs = performance.now() + STEP_MS_MIN
        await actions[id]()
        await delay(Math.max(0, shownUntilMs - performance.now()), undefined, { signal })
      }
    } catch (error) {
      end = signal.aborted ? { state: 'idle', step: null } : { state: 'failed', error: messageOf(error) }
      if (!signal.aborted) print(`The tour has failed: ${end.error}`)
    }
    load.stop()
    this.#victim?.start()
    this.#victim = undefined
    await this.restoreSettings()
    this.state = { ...this.state, ...end }
  }

  async #split(signal: AbortSignal): Promise<void> {
    const { cluster, load } = this.#options
    await this.#changeSettings(signal)
    await load.fill(signal)
    load.start()
    // Splits count only LevelDB's tables, so the values must get there first.
    const { nodes } = await this.#until(signal, 'the overview', () => true)
    const live = nodes.filter(({ isSilent }) => !isSilent)
    await Promise.all(
      live.map(async ({ nodeId }) => {
        for (let cursor: string | undefined = ''; cursor !== undefined;) {
          const path = `/v1/admin/nodes/${nodeId}/compact?keyspace=${KEYSPACE}${cursor && `&cursor=${cursor}`}`
          const step: { cursor?: string } = await retryRequest(signal, () =>
            cluster.json(path, { method: 'POST', signal }),
          )
          cursor = step.cursor
        }
      }),
    )
    await this.#until(signal, 'the splits', ({ ranges }) => {
      return ranges.bounds.filter(({ start }) => start.startsWith(`${KEYSPACE}\x00`)).length >= RANGES_MIN - 1
    })
  }

  async #changeSettings(signal: AbortSignal): Promise<void> {
    const { cluster } = this.#options
    // A setting that the user has not chosen is saved as null, which resets it afterwards.
    const { rangeSplitBytes = null, rangeMergeBytes = null } = await retryRequest(signal, () =>
      cluster.json<Partial<ClusterSettings>>(`${SETTINGS_PATH}/chosen`, { signal }),
    )
    // An existing file means that the current settings are those of an earlier tour.
    if ((await readFile(this.#savedPath).catch(() => undefined)) === undefined) {
      await writeFile(`${this.#savedPath}.new`, JSON.stringify({ rangeSplitBytes, rangeMergeBytes }), { flush: true })
      await rename(`${this.#savedPath}.new`, this.#savedPath)
    }
    // An aborted request could take effect after the settings were restored.
    await retryRequest(signal, () => cluster.send(SETTINGS_PATH, { method: 'PUT', body: SETTINGS }))
  }

  async #grow(signal: AbortSignal): Promise<void> {
    const { cluster } = this.#options
    const before = await this.#until(signal, 'the overview', () => true)
    const members = cluster.nodes.filter((node) => !isSetAside(infoOf(node, before) ?? { state: 'live' }))
    while (members.length < NODES) members.push(await cluster.add(signal))
    const newest = members.at(-1)!
    await this.#until(signal, 'the moves to the new node', (overview) => {
      const { rangeId, replicaTypes } = overview.ranges
      const { replicas = 0, leaders = 0 } = infoOf(newest, overview) ?? {}
      const survivesKill = replicaTypes.every((types) => types.filter((type) => type !== 'learner').length >= 3)
      return survivesKill && leaders > 0 && replicas >= rangeId.length / members.length
    })
  }

  async #kill(signal: AbortSignal): Promise<void> {
    const before = await this.#until(signal, 'all replicas', ({ ranges }) => ranges.state.every((one) => one === 'ok'))
    const leadersOf = (node: DemoNode): number => infoOf(node, before)?.leaders ?? 0
    const victim = this.#options.cluster.running.sort((a, b) => leadersOf(b) - leadersOf(a))[0]!
    signal.throwIfAborted()
    this.#victim = victim
    victim.halt()
    await this.#until(signal, 'the elections', (overview) => {
      return infoOf(victim, overview)?.isSilent === true && !overview.ranges.leader.includes(null)
    })
  }

  async #recover(victim: DemoNode, signal: AbortSignal): Promise<void> {
    victim.start()
    await this.#until(signal, 'the return of the node', (overview) => (infoOf(victim, overview)?.leaders ?? 0) > 0)
    await this.#options.load.finish(signal)
    const { checkedWrites, lostWrites } = await this.#options.load.verify(signal)
    this.#options.print(`Tour: ${checkedWrites} acknowledged writes read back, ${lostWrites} writes lost.`)
    if (lostWrites > 0) throw new Error(`${lostWrites} acknowledged writes are missing or differ`)
  }

  async #until(signal: AbortSignal, what: string, holds: (overview: Overview) => boolean): Promise<Overview> {
    const { cluster } = this.#options
    const deadlineMs = performance.now() + WAIT_MS_MAX
    while (performance.now() < deadlineMs) {
      const overview = await cluster.json<Overview>('/v1/admin/overview', { signal }).catch(ignoreCoded)
      if (overview !== undefined && holds(overview)) return overview
      await this.#checkPlacement(signal)
      await delay(POLL_MS, undefined, { signal })
    }
    throw new Error(`waited ${WAIT_MS_MAX / 1_000} s for ${what}; cordillera doctor may say why`)
  }

  /** Throws if the user has stopped placement, for whose moves the tour would wait in vain. */
  async #checkPlacement(signal: AbortSignal): Promise<void> {
    const settings = await this.#options.cluster.json<ClusterSettings>(SETTINGS_PATH, { signal }).catch(ignoreCoded)
    if (settings === undefined) return
    if (!settings.placementEnabled) throw new Error('placementEnabled is off; turn it on in Settings')
    if (settings.rebalancePausedUntilMs > Date.now())
      throw new Error('rebalancing is paused; resume it on the page Rebalance')
  }
}

function infoOf({ http }: DemoNode, { nodes }: Overview): OverviewNode | undefined {
  return nodes.findLast(({ httpAddress }) => httpAddress === http)
}
