import { MemoryBudget, silentLogger, type Version } from '@cordillera/base'
import type { Login } from '@cordillera/ranges'
import { type Call, etcdBudgetOf } from '../call.js'
import { EtcdGateway } from '../gateway.js'
import type { KeyValue, PutRequest, RangeRequest, RangeResponse, RequestOp, TxnResponse } from '../messages.js'
import { InMemoryCluster } from './in-memory-cluster.js'
import { get, pairs, put, text, txn } from './requests.js'

/** A gateway on a {@link InMemoryCluster}, with short forms of its calls. */
export class TestGateway extends EtcdGateway {
  readonly cluster: InMemoryCluster
  readonly budget: MemoryBudget

  constructor(cluster = new InMemoryCluster()) {
    const budget = new MemoryBudget(cluster.clock, 64 << 20)
    super({ node: cluster.node, clock: cluster.clock, logger: silentLogger, budget: etcdBudgetOf(budget) })
    this.cluster = cluster
    this.budget = budget
  }

  call(login?: Login): Call {
    return { login, deadlineMs: this.cluster.clock.now() + 7_000, withMemory: (read) => read(() => {}) }
  }

  /** Runs the operations as one transaction. */
  run(...operations: RequestOp[]): Promise<TxnResponse> {
    return this.kv.txn(txn([], operations), this.call())
  }

  async put(key: string, value = '', options?: Partial<PutRequest>): Promise<Version> {
    return (await this.kv.put(put(key, value, options).requestPut, this.call())).header.revision
  }

  range(range: string, options?: Partial<RangeRequest>): Promise<RangeResponse> {
    return this.kv.range(get(range, options).requestRange, this.call())
  }

  async entry(key: string): Promise<KeyValue | undefined> {
    return (await this.range(key)).kvs[0]
  }

  /** All entries, as `key=value`. */
  async all(): Promise<string[]> {
    return pairs((await this.range('\0..')).kvs)
  }

  compact(revision: number, login?: Login) {
    return this.kv.compact({ revision, physical: true }, this.call(login))
  }

  async grant(ttl: number, id = 0n): Promise<bigint> {
    return (await this.leases.grant({ ttl, id }, this.call())).id
  }

  async timeToLive(id: bigint, login?: Login) {
    const { ttl, grantedTtl, keys } = await this.leases.timeToLive({ id, keys: true }, this.call(login))
    return { ttl, grantedTtl, keys: keys.map((key) => text(key)) }
  }
}
