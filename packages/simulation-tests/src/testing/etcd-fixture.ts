import { CordilleraError, type Version } from '@cordillera/base'
import type {
  Call,
  Caller,
  EtcdGateway,
  WatchCreateRequest,
  WatchRequest,
  WatchResponse,
  WatchStream,
} from '@cordillera/etcd'
import type { SimulatedNode } from '@cordillera/simulator'
import type { Answer, Keys, Step } from '../checkers/etcd-model.js'
import { EtcdGateways } from '../etcd-gateways.js'
import { entryOf, sendTxn, watchRequest } from '../workloads/etcd-requests.js'
import { WatchFixture } from './watch-fixture.js'

export const ALL: Keys = { key: '\x00', end: '\x00' }

/** A cluster with etcd gateways. Calls go to the first machine that is up, unless they name one. */
export class EtcdFixture {
  readonly gateways: EtcdGateways

  static async start(...options: Parameters<typeof WatchFixture.start>): Promise<EtcdFixture> {
    return new EtcdFixture(await WatchFixture.start(...options))
  }

  private constructor(readonly world: WatchFixture) {
    this.gateways = new EtcdGateways(world.cluster)
  }

  get up(): SimulatedNode[] {
    return this.world.cluster.machines.filter(({ node }) => node !== undefined)
  }

  get reaper(): SimulatedNode | undefined {
    return this.up.find((machine) => this.gateways.of(machine).streamStats.isReaper)
  }

  send<T>(act: (gateway: EtcdGateway, call: Call) => Promise<T>, machine = this.up[0]!): Promise<T> {
    return this.world.settle(this.gateways.call(machine, 20_000, act))
  }

  run(...success: Step[]): Promise<Answer> {
    return this.send((gateway, call) => sendTxn(gateway, { compare: [], success, failure: [] }, call))
  }

  async put(key: string, value: string, lease = 0): Promise<Version> {
    return (await this.run({ kind: 'put', key, value, lease, prevKv: false })).revision
  }

  async delete(keys: Keys): Promise<Version> {
    return (await this.run({ kind: 'delete', prevKv: false, ...keys })).revision
  }

  async keys(): Promise<string[]> {
    return (await this.run({ kind: 'range', ...ALL })).results[0]!.map(({ key }) => key)
  }
}

/** The client's side of a `Watch` call on the first machine. */
export class RecordedWatchStream {
  readonly stream: WatchStream
  readonly messages: WatchResponse[] = []
  hasRoom = true
  error: unknown
  readonly #world: WatchFixture

  constructor(
    etcd: EtcdFixture,
    { login, requiresLeader = false }: Partial<Caller & { requiresLeader: boolean }> = {},
  ) {
    const send = (response: WatchResponse): boolean => {
      this.messages.push(response)
      return this.hasRoom
    }
    const fail = (error: unknown): void => {
      this.error = error
    }
    this.#world = etcd.world
    this.stream = etcd.gateways.of(etcd.up[0]!).watch({ send, fail }, { login }, requiresLeader)
  }

  /** Resolves to the messages that came until the request was handled. */
  async send(request: WatchRequest): Promise<WatchResponse[]> {
    const { length } = this.messages
    await this.#world.settle(this.stream.receive(request))
    return this.messages.slice(length)
  }

  async create(keys: Keys, options?: Partial<WatchCreateRequest>): Promise<WatchResponse> {
    return (await this.send(watchRequest(keys, options))).find(({ created }) => created)!
  }

  /** The messages of one watch, after its creation. */
  of(id: bigint): WatchResponse[] {
    return this.messages.filter(({ watchId, created }) => watchId === id && !created)
  }

  /** Asks for progress, and then lists the events as `key:previous>value`. */
  async synced(id: bigint): Promise<string[]> {
    const { length } = this.of(id)
    await this.send({ progressRequest: {} })
    await this.#world.until(() =>
      this.of(id)
        .slice(length)
        .some(({ events }) => events.length === 0),
    )
    return this.of(id)
      .flatMap(({ events }) => events)
      .map(({ kv, prevKv }) => `${entryOf(kv).key}:${prevKv ? entryOf(prevKv).value : ''}>${entryOf(kv).value}`)
  }
}

/** A user who may access the stored keys for which `allows` holds at that moment. */
export function loginWith(allows: (key: string) => boolean): Caller['login'] {
  const requireAccess = (_: unknown, key: string): void => {
    if (!allows(key)) throw new CordilleraError('PERMISSION_DENIED')
  }
  const login = {
    allows: () => false,
    requireAccess,
    requireSomeAccess() {},
    requireUser: () => 'user',
    auditWrite() {},
  }
  return login as unknown as Caller['login']
}
