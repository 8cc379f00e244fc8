import type { Socket } from 'node:net'
import { CordilleraError, Deferred, isInterruption, retry, StallTimer, silentLogger } from '@cordillera/base'
import { ClusterClient } from '@cordillera/node'
import {
  clearInterval,
  DirectoryLossDetector,
  describeOwner,
  PauseAwareClock,
  release,
  setInterval,
  systemRandom,
  tryReadOwner,
} from '@cordillera/runtime'
import { type Backend, IN_FLIGHT_LIMITS, keepingAlive, STANDALONE_TIMEOUTS } from './backend.js'
import { ClaimBackoff } from './claim-backoff.js'
import { InFlightLimiter } from './in-flight-limiter.js'
import { IpcClientTransport, REDIAL_MS } from './sharing/ipc-client-transport.js'
import { tryConnect } from './sharing/local-socket.js'
import { warnOfWait } from './wait-warnings.js'

/** An owner that does not share may slip in during a takeover. Sharers wait this long for it. */
const EXCLUSIVE_WAIT_MS = 10_000
/** Only causes a warning, so it is longer than the ordinary pauses of a busy owner. */
const SILENCE_MS = 10_000

/** Must reject with `DIRECTORY_IN_USE` while the directory has an owner. */
type StartNode = () => Promise<Backend>
/**
 * A sharer takes over. A backup tool waits for the next owner instead, and then fails with
 * `CLOSED`.
 */
export type IfOwnerless = StartNode | { readonly waitMs: number }

/**
 * Uses a directory that another process or thread owns, and takes it over when the owner is gone.
 *
 * It is a client of a cluster with one node, and a takeover is a restart of that node. The client
 * lives on even if the node restarts here, because it holds the session and the snapshots.
 */
export class DirectorySharingClient implements Backend {
  node!: Backend['node']
  readonly isStandalone = true
  readonly clock = new PauseAwareClock({ holdsProcess: false, onError: (error) => this.#fail(error) })
  readonly random = systemRandom()
  readonly limiter = new InFlightLimiter({
    ...IN_FLIGHT_LIMITS,
    onBusy: () => this.#onBusy(),
    onIdle: () => this.#keepAlive.unref(),
  })
  readonly spans: Backend['spans'] = {
    approximateBytes: (span) => this.#untilAnswered(() => this.#client!.spans.approximateBytes(span, 0)),
    compact: (span, cancellation) => this.#untilAnswered(() => this.#client!.spans.compact(span, cancellation)),
    presplit: (keys) => this.#client!.spans.presplit(keys),
    resetHistory: (span, before) => this.#untilAnswered(() => this.#client!.spans.resetHistory(span, before, 0)),
  }
  readonly #path: string
  readonly #ifOwnerless: IfOwnerless
  readonly #lossDetector: DirectoryLossDetector
  readonly #keepAlive: NodeJS.Timeout
  readonly #silence = new StallTimer(this.clock, () => void this.#onSilence(), SILENCE_MS)
  #client: ClusterClient | undefined
  #owned: Backend | undefined
  #takingOver: Promise<void> | undefined
  #stopping: Promise<void> | undefined
  #failure: Error | undefined
  #ownerSkipsSyncs = false
  #backoff = new ClaimBackoff()
  #exclusiveSinceMs: number | undefined
  #ownerlessSinceMs: number | undefined
  readonly #failed = new Deferred<unknown>()
  readonly failed = this.#failed.promise

  static async connect(path: string, ifOwnerless: IfOwnerless, timeoutMs: number): Promise<DirectorySharingClient> {
    const sharer = new DirectorySharingClient(path, ifOwnerless)
    try {
      await sharer.#connect(timeoutMs)
      return sharer
    } catch (error) {
      await sharer.stop()
      throw error
    }
  }

  private constructor(path: string, ifOwnerless: IfOwnerless) {
    this.#path = path
    this.#ifOwnerless = ifOwnerless
    this.#lossDetector = new DirectoryLossDetector(path)
    this.#keepAlive = setInterval(() => {}, 2 ** 30)
  }

  get syncReader(): Backend['syncReader'] {
    return this.#owned?.syncReader
  }

  /** A new owner syncs whatever the previous one has left, so only the latest one matters. */
  get skipsSyncs(): boolean {
    return this.#owned?.skipsSyncs ?? this.#ownerSkipsSyncs
  }

  failure(): Error | undefined {
    return this.#failure ?? this.#owned?.failure() ?? this.#client?.failure
  }

  isDirectoryGone(): boolean {
    return this.#lossDetector.isGone()
  }

  stop(): Promise<void> {
    this.#stopping ??= keepingAlive(this.#stop())
    return this.#stopping
  }

  async #connect(timeoutMs: number): Promise<void> {
    const { clock, random } = this
    const onFatal = (error: unknown): void => this.#fail(error)
    const transport = new IpcClientTransport({
      clock,
      greetingMs: timeoutMs,
      tryReachOwner: () => this.#tryReachOwner(),
      onOwner: ({ skipsSyncs = false }) => {
        this.#ownerSkipsSyncs = skipsSyncs
        this.#backoff = new ClaimBackoff()
        this.#exclusiveSinceMs = undefined
      },
      onHeard: () => this.#restartSilence(),
      onFatal,
    })
    const platform = { transport, clock, random, logger: silentLogger, release, timeouts: STANDALONE_TIMEOUTS }
    this.#client = await new Promise<ClusterClient>((resolve, reject) => {
      void this.failed.then(reject)
      ClusterClient.connect([this.#path], timeoutMs, { hasIdleMode: true, ...platform }).then(resolve, reject)
    })
    this.node = this.#client
    this.#keepAlive.unref()
  }

  /** Repeats a call through takeovers, as the router does for reads and writes. */
  #untilAnswered<Result>(call: () => Promise<Result>): Promise<Result> {
    const on = (error: unknown) => isInterruption((error as Error).cause ?? error)
    const isStopped = () => this.#stopping !== undefined || this.failure() !== undefined
    return retry(this, { pauseMs: REDIAL_MS, on, isStopped }, call)
  }

  /** Nothing is in flight, so operations can start to bypass the socket without overtaking any. */
  #onBusy(): void {
    this.#keepAlive.ref()
    this.#restartSilence()
    if (this.#owned !== undefined) this.node = this.#owned.node
  }

  /** Whether an operation is pending, and another process or thread must answer it. */
  get #isWaiting(): boolean {
    return this.#keepAlive.hasRef() && this.#owned === undefined && this.#stopping === undefined
  }

  #restartSilence(): void {
    if (!this.#isWaiting) return
    this.#silence.start()
    this.#silence.onProgress()
  }

  /** Only the owner can do the work, so the operations keep waiting. */
  async #onSilence(): Promise<void> {
    if (!this.#isWaiting) return
    const owner = describeOwner(await tryReadOwner(this.#path))
    warnOfWait(
      `Operations on ${this.#path} wait for ${owner}, which has not answered for ${SILENCE_MS / 1_000} s. If it is stopped or blocked, resume or end it`,
    )
  }

  async #tryReachOwner(): Promise<Socket | undefined> {
    const failure = this.#lossDetector.isGone() ? this.#lossDetector.goneError() : this.failure()
    if (failure !== undefined) throw failure
    if (typeof this.#ifOwnerless !== 'function') return this.#tryAwaitOwner(this.#ifOwnerless.waitMs)
    const socket = await tryConnect(this.#path)
    // A takeover must not create a deleted directory again.
    if (socket !== undefined || this.#owned || this.#stopping || this.#lossDetector.isGone()) return socket
    if (this.#backoff.isDue(this.clock.now())) this.#takingOver ??= this.#tryTakeOver(this.#ifOwnerless)
    await this.#takingOver
    return undefined
  }

  async #tryAwaitOwner(waitMs: number): Promise<Socket | undefined> {
    // Asking for a socket creates a file, which does not belong in a closed directory.
    const socket = (await tryReadOwner(this.#path))?.isShared ? await tryConnect(this.#path) : undefined
    const nowMs = this.clock.now()
    this.#ownerlessSinceMs = socket === undefined ? (this.#ownerlessSinceMs ?? nowMs) : undefined
    if (nowMs - (this.#ownerlessSinceMs ?? nowMs) < waitMs) return socket
    throw new CordilleraError('CLOSED', { detail: `the application has closed ${this.#path}` })
  }

  async #tryTakeOver(startNode: StartNode): Promise<void> {
    try {
      this.#owned = await startNode()
    } catch (error) {
      if (error instanceof CordilleraError && error.code === 'DIRECTORY_IN_USE') this.#onRefused(error)
      else this.#fail(error)
    }
    this.#takingOver = undefined
  }

  #onRefused(error: CordilleraError): void {
    const nowMs = this.clock.now()
    this.#backoff.onRefused(nowMs)
    const isExclusive = error.details?.pid !== undefined && !error.details.isShared
    this.#exclusiveSinceMs = isExclusive ? (this.#exclusiveSinceMs ?? nowMs) : undefined
    if (nowMs - (this.#exclusiveSinceMs ?? nowMs) > EXCLUSIVE_WAIT_MS) this.#fail(error)
  }

  #fail(error: unknown): void {
    this.#failure ??= error as Error
    this.#failed.resolve(error)
    this.stop().catch(() => {})
  }

  async #stop(): Promise<void> {
    if (this.#lossDetector.isGone()) this.#failure ??= this.#lossDetector.goneError()
    clearInterval(this.#keepAlive)
    this.#silence.stop()
    try {
      await this.#client?.close()
      await this.#takingOver
      await this.#owned?.stop()
    } finally {
      this.#lossDetector.close()
    }
  }
}
