import { ignoreMismatch, type Key, type Version } from '@cordillera/base'
import { type CallKeys, ETCD_SPAN, type Mutation, TIMESTAMPS_PER_MS } from '@cordillera/ranges'
import type { Call, CountBytes } from '../call.js'
import { etcdError } from '../errors.js'
import { type EtcdBackend, pagesOf, type SnapshotReader } from '../etcd-backend.js'
import type {
  LeaseGrantRequest,
  LeaseLeasesResponse,
  LeaseRequest,
  LeaseResponse,
  LeaseTimeToLiveRequest,
  LeaseTimeToLiveResponse,
  Response,
} from '../messages.js'
import type { RevisionRetention } from '../revision-retention.js'
import {
  attachedRows,
  clientKey,
  encodeNumber,
  keyOfAttachedRow,
  LEASE_ROWS,
  leaseOfRow,
  leaseRow,
  renewedRow,
} from '../rows.js'
import { tryRevoke, ttlOf } from './revocation.js'

/** The limits of etcd with its default settings. A shorter TTL is raised, and the answer says so. */
const TTL_SECONDS = { min: 2, max: 9_000_000_000 }
/** The memory that one element of a list takes, besides its bytes. */
const ELEMENT_BYTES = 128

/**
 * The Lease service. Its whole state is in rows, so every gateway gives the same answers.
 *
 * A live lease has two rows with its TTL. Attaching a key validates `lease/ID`, and a renewal rewrites
 * `renewed/ID`, so the two never conflict.
 */
export class LeaseService {
  readonly #backend: EtcdBackend
  readonly #retention: RevisionRetention

  constructor(backend: EtcdBackend, retention: RevisionRetention) {
    this.#backend = backend
    this.#retention = retention
  }

  /** Fails with `leaseExists` or `leaseTtlTooLarge`. */
  async grant(request: LeaseGrantRequest, call: Call): Promise<LeaseResponse> {
    if (request.ttl > TTL_SECONDS.max) throw etcdError('leaseTtlTooLarge')
    const { random, transactions } = this.#backend.router
    const id = request.id || (BigInt(1 + random.below(2 ** 31 - 1)) << 32n) | BigInt(random.u32())
    await this.#beginWrite(call)
    const ttl = Math.max(request.ttl, TTL_SECONDS.min)
    const rows = [renewedRow(id), leaseRow(id)].map(
      (key): Mutation => ({ kind: 'put', key, value: encodeNumber(ttl), guard: { ifVersion: 0 } }),
    )
    call.login?.auditWrite('put', leaseRow(id))
    const revision = await this.#backend.admit(rows, 'write', call.deadlineMs, () =>
      transactions.write(rows, call.deadlineMs).catch(ignoreMismatch),
    )
    if (revision === undefined) throw etcdError('leaseExists')
    return { header: { revision }, id, ttl }
  }

  /** The caller must be allowed to write all attached keys. Fails with `leaseNotFound`. */
  async revoke({ id }: LeaseRequest, call: Call): Promise<Response> {
    const { login, deadlineMs } = call
    await this.#beginWrite(call)
    const mayEnd = async (_: Version, at: Version): Promise<boolean> => {
      if (login === undefined) return true
      await forEachKey(this.#backend.readerAt(at, deadlineMs), id, (key) => login.requireAccess('write', key))
      login.auditWrite('delete', leaseRow(id))
      return true
    }
    const revision = await this.#backend.admit(renewedRow(id), 'write', deadlineMs, () =>
      tryRevoke(this.#backend, id, deadlineMs, mayEnd),
    )
    if (revision === undefined) throw etcdError('leaseNotFound')
    return { header: { revision } }
  }

  /**
   * Answers one message of the stream. The TTL is 0 if the lease is unknown. The caller must be
   * allowed to write all attached keys, because a renewal keeps them alive.
   */
  keepAlive({ id }: LeaseRequest, call: Call): Promise<LeaseResponse> {
    return this.#backend.admit(renewedRow(id), 'renewal', call.deadlineMs, () => this.#renew(id, call))
  }

  async #renew(id: bigint, call: Call): Promise<LeaseResponse> {
    const { login, deadlineMs } = call
    const backend = this.#backend
    const key = renewedRow(id)
    await this.#beginWrite(call)
    if (login?.allows('write', ETCD_SPAN.start, ETCD_SPAN.end) === false) {
      await backend.read(0, deadlineMs, (reader) => forEachKey(reader, id, (key) => login.requireAccess('write', key)))
    }
    const row = await backend.get(key, deadlineMs)
    if (row !== undefined && ttlOf(row) > 0) {
      const revision = await backend.write(key, row.value, deadlineMs, { ifVersion: row.version }).catch(ignoreMismatch)
      if (revision !== undefined) return { header: { revision }, id, ttl: ttlOf(row) }
    }
    // If the lease is alive now, another call has renewed it during this one, which is just as good.
    return backend.read(0, deadlineMs, async (reader) => ({
      header: { revision: reader.at },
      id,
      ttl: ttlOf(await reader.get(key)),
    }))
  }

  /** The TTL is rounded down. It is 0 while the lease awaits the reaper, and -1 if it is unknown. */
  timeToLive({ id, keys: wantsKeys }: LeaseTimeToLiveRequest, call: Call): Promise<LeaseTimeToLiveResponse> {
    return this.#read(renewedRow(id), call, async (reader, count) => {
      const header = { revision: reader.at }
      const row = await reader.get(renewedRow(id))
      const grantedTtl = ttlOf(row)
      const keys: Uint8Array[] = []
      if (row === undefined || grantedTtl === 0) return { header, id, ttl: -1, grantedTtl, keys }
      if (wantsKeys) {
        await forEachKey(reader, id, (key) => {
          call.login?.requireAccess('read', key)
          count(ELEMENT_BYTES + key.length)
          keys.push(clientKey(key))
        })
      }
      const ttl = Math.max(0, Math.floor(grantedTtl - (reader.at - row.version) / TIMESTAMPS_PER_MS / 1_000))
      return { header, id, ttl, grantedTtl, keys }
    })
  }

  /** Needs a grant to read all keys, because the leases of all users are listed. */
  async list(call: Call): Promise<LeaseLeasesResponse> {
    call.login?.requireAccess('read', ETCD_SPAN.start, ETCD_SPAN.end)
    return this.#read([LEASE_ROWS.start, LEASE_ROWS], call, async (reader, count) => {
      const leases: { id: bigint }[] = []
      for await (const page of pagesOf(reader, LEASE_ROWS, { values: false })) {
        count(page.length * ELEMENT_BYTES)
        for (const { key } of page) leases.push({ id: leaseOfRow(key) })
      }
      return { header: { revision: reader.at }, leases }
    })
  }

  async #read<Result>(
    keys: CallKeys,
    call: Call,
    act: (reader: SnapshotReader, count: CountBytes) => Promise<Result>,
  ): Promise<Result> {
    const { login, deadlineMs } = call
    login?.requireSomeAccess('read', ETCD_SPAN)
    await this.#retention.begin(deadlineMs)
    return call.withMemory((count) =>
      this.#backend.admit(keys, 'snapshot', deadlineMs, () =>
        this.#backend.read(0, deadlineMs, (reader) => act(reader, count)),
      ),
    )
  }

  /** A lease has no owner. Until it has keys, any user who may write some etcd key may change it. */
  #beginWrite({ login, deadlineMs }: Call): Promise<void> {
    login?.requireSomeAccess('write', ETCD_SPAN)
    return this.#retention.begin(deadlineMs)
  }
}

async function forEachKey(reader: SnapshotReader, id: bigint, visit: (key: Key) => void): Promise<void> {
  for await (const page of pagesOf(reader, attachedRows(id), { values: false })) {
    for (const { key } of page) visit(keyOfAttachedRow(key))
  }
}
