import { type Key, prefixEnd, type Version } from '@cordillera/base'
import {
  accessFor,
  type BatchIdempotency,
  type Fence,
  type Login,
  type ModifyStep,
  type Mutation,
  type ScanPlan,
  type ScanResult,
} from '@cordillera/ranges'
import type {
  CountPlan,
  MergedBucketScanPlan,
  RouterPutOptions,
  RouterWriteOptions,
  ValueConsumer,
  WatchPlan,
} from '@cordillera/router'
import type { ReadDone, ServedRouter, ServedTransactions, ServedWatch, WriteDone } from '../served-node.js'

/** The router as one user may use it. Methods with a callback throw their refusals. */
export class AuthorizingRouter implements ServedRouter, ServedTransactions {
  readonly transactions: ServedTransactions = this
  readonly #router: ServedRouter
  readonly #login: Login

  constructor(router: ServedRouter, login: Login) {
    this.#router = router
    this.#login = login
  }

  put(key: Key, value: Uint8Array, deadlineMs: number, done: WriteDone, options?: RouterPutOptions): void {
    this.#login.requireAccess('write', key)
    this.#login.auditWrite('put', key)
    this.#router.put(key, value, deadlineMs, done, this.#withOwnGuard(options))
  }

  delete(key: Key, deadlineMs: number, done: WriteDone, options?: RouterWriteOptions): void {
    this.#login.requireAccess('write', key)
    this.#login.auditWrite('delete', key)
    this.#router.delete(key, deadlineMs, done, this.#withOwnGuard(options))
  }

  modify(key: Key, step: ModifyStep, deadlineMs: number, done: WriteDone, options?: RouterWriteOptions): void {
    this.#login.requireAccess('write', key)
    this.#login.auditWrite(step.step, key)
    this.#router.modify(key, step, deadlineMs, done, this.#withOwnGuard(options))
  }

  get(key: Key, deadlineMs: number, done: ReadDone): void {
    this.#login.requireAccess('read', key)
    this.#router.get(key, deadlineMs, done)
  }

  getStale(key: Key, staleMs: number, deadlineMs: number, done: ReadDone): void {
    this.#login.requireAccess('read', key)
    this.#router.getStale(key, staleMs, deadlineMs, done)
  }

  async getMany(keys: readonly Key[], deadlineMs: number, take: ValueConsumer): Promise<Version> {
    for (const key of keys) this.#login.requireAccess('read', key)
    return this.#router.getMany(keys, deadlineMs, take)
  }

  async scan(plan: ScanPlan, deadlineMs: number): Promise<ScanResult> {
    this.#login.requireAccess('read', plan.start, plan.end)
    return this.#router.scan(plan, deadlineMs)
  }

  async scanMerged(plan: MergedBucketScanPlan, deadlineMs: number): Promise<ScanResult> {
    this.#requireSpans(plan)
    return this.#router.scanMerged(plan, deadlineMs)
  }

  async count(plan: CountPlan, nextDeadlineMs: () => number): Promise<number> {
    this.#requireSpans({ prefixes: [''], ...plan })
    return this.#router.count(plan, nextDeadlineMs)
  }

  async write(
    mutations: readonly Mutation[],
    deadlineMs: number,
    idempotency?: BatchIdempotency,
    fence?: Fence,
  ): Promise<Version> {
    for (const mutation of mutations) this.#login.requireAccess(accessFor(mutation), mutation.key)
    for (const { kind, key } of mutations) this.#login.auditWrite(kind, key)
    return this.#router.transactions.write(
      mutations,
      deadlineMs,
      idempotency && ((key) => this.#login.ownIdempotency(idempotency(key))),
      fence,
    )
  }

  /** Checks again at each delivery, because a watch can outlive a grant or a token. */
  watch(plan: WatchPlan): ServedWatch {
    this.#requireSpans(plan)
    const watch = this.#router.watch({ ...plan, user: this.#login.user })
    const next = async () => {
      const items = await watch.next()
      if (items !== undefined) this.#requireSpans(plan)
      return items
    }
    return { started: watch.started, next, close: () => watch.close() }
  }

  #requireSpans({ prefixes, start, end }: Pick<MergedBucketScanPlan, 'prefixes' | 'start' | 'end'>): void {
    for (const prefix of prefixes) {
      this.#login.requireAccess('read', prefix + start, end === null ? (prefixEnd(prefix) ?? null) : prefix + end)
    }
  }

  #withOwnGuard(options: RouterPutOptions | undefined): RouterPutOptions | undefined {
    const guard = options?.guard
    if (guard?.idempotency === undefined) return options
    return { ...options, guard: { ...guard, idempotency: this.#login.ownIdempotency(guard.idempotency) } }
  }
}
