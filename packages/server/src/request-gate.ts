import type { JoinStatus } from '@cordillera/api'
import { badRequest, CordilleraError, type Key } from '@cordillera/base'
import { type CallKeys, type CallKind, firstKeyOf, LOCKS_SPAN, refuseNativeWrite } from '@cordillera/ranges'
import { AuthorizingRouter } from './access/authorizing-router.js'
import type { Caller, LoginCache } from './access/login-cache.js'
import type { ServedAdmin, ServedNode, ServedRouter } from './served-node.js'

/** A draining node still serves requests, but reports that it is not ready. `failed` is final. */
type GateState =
  | { readonly kind: 'starting'; readonly join: JoinStatus | undefined }
  | { readonly kind: 'serving'; readonly node: ServedNode }
  | { readonly kind: 'draining'; readonly node: ServedNode | undefined }
  | { readonly kind: 'failed'; readonly reason: string }

/** Decides whether a request may reach the node, by the node's state and its admission control. */
export class RequestGate {
  #state: GateState = { kind: 'starting', join: undefined }
  #closing = false
  #endsConnections = false
  readonly #closers = new Set<() => void>()
  readonly #logins: LoginCache | undefined

  constructor(logins: LoginCache | undefined) {
    this.#logins = logins
  }

  /** Each answer then closes its connection, so that the client reconnects to another node. */
  get endsConnections(): boolean {
    return this.#endsConnections
  }

  /** Ignores those that wait for a lost range, because they cost the node no time. */
  get operationsWaiting(): number {
    const stats = this.#tryNode()?.router.stats
    return stats === undefined ? 0 : stats.operationsWaiting - stats.operationsLeaderless
  }

  /** Calls back as soon as the server is closing. Returns a function that unsubscribes. */
  onClosing(callback: () => void): () => void {
    if (this.#closing) callback()
    else this.#closers.add(callback)
    return () => void this.#closers.delete(callback)
  }

  /** Sets the reason that `/readyz` gives while the node is starting. */
  wait(join: JoinStatus): void {
    if (this.#state.kind === 'starting') this.#state = { kind: 'starting', join }
  }

  /** Undefined unless the node is waiting for its cluster. */
  get joinStatus(): JoinStatus | undefined {
    return this.#state.kind === 'starting' ? this.#state.join : undefined
  }

  serve(node: ServedNode): void {
    if (this.#state.kind === 'starting') this.#state = { kind: 'serving', node }
  }

  drain(): void {
    this.#endsConnections = true
    const node = this.#tryNode()
    if (this.#state.kind !== 'failed') this.#state = { kind: 'draining', node }
  }

  fail(reason: string): void {
    this.#state = { kind: 'failed', reason }
  }

  close(): void {
    this.#closing = true
    this.#endsConnections = true
    for (const callback of this.#closers) callback()
    this.#closers.clear()
  }

  tryNode(): ServedAdmin | undefined {
    return this.#tryNode()
  }

  #tryNode(): ServedNode | undefined {
    return this.#state.kind === 'serving' || this.#state.kind === 'draining' ? this.#state.node : undefined
  }

  /** Throws UNAVAILABLE if the node has not started or has failed. */
  node(): ServedAdmin {
    return this.#node()
  }

  #node(): ServedNode {
    const node = this.#tryNode()
    if (node === undefined) throw new CordilleraError('UNAVAILABLE', { detail: this.#whyUnavailable() })
    return node
  }

  /** The router, limited to the caller's grants. Without logins, it is the node's own. */
  router(caller: Caller): ServedRouter {
    const { router } = this.#node()
    return this.#logins === undefined ? router : new AuthorizingRouter(router, this.#logins.of(caller))
  }

  /** Only for work that several callers share. Check the grants of each of them. */
  unrestrictedRouter(): ServedRouter {
    return this.#node().router
  }

  /**
   * Admits a request, whose keys share a keyspace. `timeoutMs` is the time that each of its
   * operations may take. Throws BAD_REQUEST, UNAVAILABLE or OVERLOADED.
   */
  admit(caller: Caller, keys: CallKeys, kind: CallKind, timeoutMs: number): ServedRouter {
    const misplaced =
      kind === 'write' ? refuseOwnedKey(firstKeyOf(typeof keys === 'string' ? keys : keys[0]!)) : undefined
    const refusal = misplaced ?? this.#node().router.admission.tryAdmit(keys, kind, timeoutMs)
    if (refusal !== undefined) throw refusal
    return this.router(caller)
  }

  whyFailed(): string | undefined {
    return this.#state.kind === 'failed' ? this.#state.reason : undefined
  }

  whyUnready(needsAllRanges = false): string | undefined {
    if (this.#state.kind === 'serving') return this.#state.node.whyUnready(needsAllRanges)
    return this.#state.kind === 'draining' ? 'the node is draining' : this.#whyUnavailable()
  }

  #whyUnavailable(): string {
    if (this.#state.kind === 'failed') return `the store has stopped: ${this.#state.reason}`
    const waitsFor = this.joinStatus?.reason
    return waitsFor === undefined ? 'the node is starting' : `the node is waiting for its cluster: ${waitsFor}`
  }
}

/** The routes of locks are admitted as renewals. Any other write could give a lock two holders. */
export function refuseOwnedKey(key: Key): CordilleraError | undefined {
  if (!key.startsWith(LOCKS_SPAN.start)) return refuseNativeWrite(key)
  return badRequest('this keyspace holds the locks; change them through /v1/locks, or with cordillera lock')
}
