import { hasCode, type NodeId, Semaphore, SingleFlight, waitAtMost } from '@cordillera/base'
import {
  AlarmAction,
  EtcdError,
  EtcdGateway,
  type EtcdNode,
  etcdError,
  type KeyRange,
  type LeaseRequest,
  METHODS,
  type Method,
  type RequestOp,
  type Response,
  Status,
  storedKey,
  type TxnRequest,
  type WatchSink,
} from '@cordillera/etcd'
import { ETCD_SPAN, type KeySpan, SYSTEM_RANGE_ID } from '@cordillera/ranges'
import { type Audience, quoteInput } from '@cordillera/server'
import {
  CALL_TIMEOUT_MS,
  type EtcdDeps,
  type EtcdRoute,
  type EtcdServerCall,
  type StreamHandler,
} from './etcd-server-call.js'

/**
 * The release of etcd whose KV, Watch and Lease services we follow. `kubeadm` accepts no older one.
 * From 3.5.13 on, Kubernetes relies on progress requests. We lack the methods and fields of 3.6.
 */
export const ETCD_VERSION = '3.5.24'
/** A Go client renews all its leases on one stream. */
const RENEWALS_AT_ONCE = 64
/** The lists that one user runs at once. After `LIST_TURN_MS`, a slow one lets the next begin. */
const LISTS_AT_ONCE = 16
/** Most lists end sooner. Lists that wait for a lost range must not block all others. */
const LIST_TURN_MS = 1_000
/**
 * After this long, `MemberList` answers with the members that the node remembers. Clients need the
 * list most during an outage.
 */
const MEMBERS_TIMEOUT_MS = 1_000
const [SERVING, NOT_SERVING] = [1, 2]

export interface ServedEtcdNode extends EtcdNode {
  readonly identity: { readonly clusterId: string; readonly nodeId: NodeId }
  readonly members: {
    machineOf(node: NodeId): NodeId
    serving(): readonly { nodeId: NodeId; peerAddress: string; etcdAddress?: string | undefined }[]
    reload(deadlineMs: number): Promise<void>
  }
  storedBytes(span: KeySpan): Promise<number>
}

/** What to use instead of the methods that we refuse, by their paths in gRPC or JSON. */
const ALTERNATIVES: readonly (readonly [RegExp, string])[] = [
  [/member\/?remove/i, 'cordillera node decommission'],
  [/member\/?update/i, 'cordillera start --advertise'],
  [/member/i, 'cordillera start --join'],
  [/moveleader|transfer-leadership/i, 'cordillera range transfer-leader, or cordillera node drain'],
  [/snapshot/i, 'cordillera backup create'],
  [/hash/i, 'cordillera scrub'],
  [/downgrade/i, 'cordillera upgrade hold before an upgrade'],
  [/auth\/(user|.*status)/i, 'cordillera user'],
  [/auth\/role/i, 'cordillera role'],
  [/auth\//i, 'cordillera start --tls-dir, which turns logins on'],
  [/lock\/|election\//i, "cordillera lock run, or your client's own locks and elections"],
  [/rangestream/i, 'Range with a limit'],
  [/health\/watch/i, 'Health/Check'],
]

/** The handlers of all methods. The processes of a machine share an address, and are one member. */
export class EtcdServices {
  readonly gateway: EtcdGateway
  readonly #deps: EtcdDeps
  readonly #node: ServedEtcdNode
  readonly #clusterId: bigint
  readonly #routes = new Map<string | undefined, EtcdRoute>()
  /** Callers share one read, because anybody may ask. */
  readonly #reloading = new SingleFlight()

  constructor(deps: EtcdDeps, node: ServedEtcdNode) {
    const etcd = new EtcdGateway({ node, clock: deps.clock, logger: deps.logger, budget: deps.etcdBudget })
    this.gateway = etcd
    this.#deps = deps
    this.#node = node
    this.#clusterId = BigInt(`0x${node.identity.clusterId.slice(0, 16)}`)
    const headerOnly = async (call: EtcdServerCall) => ({ header: { revision: await etcd.revision(call) } })

    // A list that begins in a lost range would only waste its turn. Admission limits such lists.
    const isList = (range: KeyRange | undefined): boolean =>
      !!range?.rangeEnd.length && node.router.admission.lostRangeOf(storedKey(range.key)) === undefined
    this.#listing(METHODS.range, isList, (request, call) => etcd.kv.range(request, call))
    this.#unary(METHODS.put, 'user', (request, call) => etcd.kv.put(request, call))
    this.#listing(METHODS.deleteRange, isList, (request, call) => etcd.kv.deleteRange(request, call))
    this.#listing(
      METHODS.txn,
      (request) => hasList(request, isList),
      (request, call) => etcd.kv.txn(request, call),
    )
    this.#unary(METHODS.compact, 'user', (request, call) => etcd.kv.compact(request, call))
    this.#unary(METHODS.leaseGrant, 'user', (request, call) => etcd.leases.grant(request, call))
    this.#unary(METHODS.leaseRevoke, 'user', (request, call) => etcd.leases.revoke(request, call))
    this.#unary(METHODS.leaseTimeToLive, 'user', (request, call) => etcd.leases.timeToLive(request, call))
    this.#unary(METHODS.leaseLeases, 'user', (_, call) => etcd.leases.list(call))
    this.#stream(METHODS.watch, (call) => this.#watch(call))
    this.#stream(METHODS.leaseKeepAlive, (call) => this.#keepAlive(call))

    // Patroni lists the members before it logs in.
    this.#unary(METHODS.memberList, 'anybody', ({ linearizable }, call) => this.#memberList(linearizable, call))
    this.#unary(METHODS.authenticate, 'anybody', async ({ name, password }, { head: { socket } }) => {
      if (deps.logins === undefined) throw etcdError('authNotEnabled')
      const login = deps.logins.of({ socket, headers: { authorization: `Bearer ${password.slice(0, 1_000)}` } })
      try {
        if (login.requireUser() === name) return { header: { revision: 0 }, token: password }
      } catch (error) {
        if (!hasCode(error, 'UNAUTHENTICATED')) throw error
      }
      throw etcdError('authFailed')
    })
    this.#unary(METHODS.status, 'user', async (_, call) => {
      const [{ header }, dbSize] = await Promise.all([headerOnly(call), node.storedBytes(ETCD_SPAN)])
      const leader = this.#memberIdOf(node.router.leaderOf(SYSTEM_RANGE_ID))
      return { header, version: ETCD_VERSION, dbSize, dbSizeInUse: dbSize, leader }
    })
    // LevelDB reclaims space by itself, and a full disk raises no alarm that somebody must clear.
    this.#unary(METHODS.defragment, 'user', (_, call) => headerOnly(call))
    this.#unary(METHODS.alarm, 'user', ({ action }, call) => {
      if (action !== AlarmAction.GET) throw unimplemented('changing alarms', 'cordillera doctor')
      return headerOnly(call)
    })
    const answer = async ({ service }: { service: string }) => {
      if (service !== '') throw new EtcdError(Status.NOT_FOUND, 'unknown service')
      return { status: deps.requestGate.whyUnready() === undefined ? SERVING : NOT_SERVING }
    }
    this.#add({ ...METHODS.healthCheck, name: 'HealthCheck', audience: 'anybody', isStream: false, answer })
  }

  /** Takes a path of gRPC, or of JSON without its version. Throws UNIMPLEMENTED. */
  findRoute(path: string): EtcdRoute {
    const route = this.#routes.get(path)
    if (route !== undefined) return route
    throw unimplemented(quoteInput(path), ALTERNATIVES.find(([pattern]) => pattern.test(path))?.[1])
  }

  #unary<Request, Answer extends Response>(
    method: Method<Request, Answer>,
    audience: Audience,
    handle: (request: Request, call: EtcdServerCall) => Promise<Answer>,
  ): void {
    const answer = (request: Request, call: EtcdServerCall) => handle(request, call).then(this.#withIds)
    this.#add({ ...method, name: nameOf(method), audience, isStream: false, answer })
  }

  /** Adds a method whose requests take turns if they list keys. */
  #listing<Request, Answer extends Response>(
    method: Method<Request, Answer>,
    lists: (request: NoInfer<Request>) => boolean,
    handle: (request: Request, call: EtcdServerCall) => Promise<Answer>,
  ): void {
    // Each method has its own queues. A lock is a `Txn` with a list, and must not wait for scans.
    const turnsByUser = new Map<string | undefined, Semaphore>()
    this.#unary(method, 'user', (request, call) => {
      if (!lists(request)) return handle(request, call)
      const turns = turnsByUser.getOrInsertComputed(call.login?.user, () => new Semaphore(LISTS_AT_ONCE))
      return this.#inTurn(turns, call, () => handle(request, call))
    })
  }

  #stream(method: Method, open: (call: EtcdServerCall) => StreamHandler): void {
    this.#add({ ...method, name: nameOf(method), audience: 'user', isStream: true, open })
  }

  #add(route: EtcdRoute): void {
    this.#routes.set(route.path, route).set(route.jsonPath, route)
  }

  readonly #withIds = (response: Response): object => {
    const memberId = this.#memberIdOf(this.#node.identity.nodeId)
    return { ...response, header: { clusterId: this.#clusterId, memberId, revision: response.header.revision } }
  }

  #memberIdOf(node: NodeId): bigint {
    return BigInt(this.#node.members.machineOf(node))
  }

  /** Thousands of lists would fill the queue of their range, and hold up everybody's reads. */
  async #inTurn<Result>(turns: Semaphore, call: EtcdServerCall, list: () => Promise<Result>): Promise<Result> {
    const { clock } = this.#deps
    let listed!: Promise<Result>
    await turns.run(() => {
      if (call.isEnded || clock.now() >= call.deadlineMs) throw etcdError('timeout')
      listed = list()
      return waitAtMost(clock, LIST_TURN_MS, listed)
    })
    return listed
  }

  async #memberList(isLinearizable: boolean, { login, deadlineMs }: EtcdServerCall) {
    const { clock, tls } = this.#deps
    const { members } = this.#node
    const isTrusted = login === undefined || login.user !== undefined
    if (isLinearizable && !isTrusted) throw etcdError('userEmpty')
    if (isLinearizable) await members.reload(deadlineMs)
    else await this.#reloading.run(() => members.reload(clock.now() + MEMBERS_TIMEOUT_MS)).catch(() => {})
    const secure = tls === undefined ? '' : 's'
    const listed = members
      .serving()
      .filter(({ nodeId, etcdAddress }) => etcdAddress && members.machineOf(nodeId) === nodeId)
    return {
      header: { revision: 0 },
      members: listed.map(({ nodeId, peerAddress, etcdAddress }) => ({
        id: BigInt(nodeId),
        name: `node-${nodeId}`,
        peerUrls: isTrusted ? [`ws${secure}://${peerAddress}`] : [],
        clientUrls: [`http${secure}://${etcdAddress}`],
      })),
    }
  }

  #watch(call: EtcdServerCall): StreamHandler {
    const sink: WatchSink = { send: (response) => call.send(this.#withIds(response)), fail: (error) => call.end(error) }
    return this.gateway.watch(sink, call, call.head.requiresLeader)
  }

  /** Renews several leases at once, and answers in the order of the requests. */
  #keepAlive(call: EtcdServerCall): StreamHandler {
    const turns = new Semaphore(RENEWALS_AT_ONCE)
    let answered = Promise.resolve()
    let resume = (): void => {}
    const renew = async (request: LeaseRequest, previous: Promise<void>): Promise<void> => {
      if (call.isEnded) return
      const deadlineMs = this.#deps.clock.now() + CALL_TIMEOUT_MS
      const response = await this.gateway.leases.keepAlive(request, {
        login: call.login,
        deadlineMs,
        withMemory: (read) => call.withMemory(read),
      })
      await previous
      if (!call.send(this.#withIds(response)) && !call.isEnded) await new Promise<void>((done) => (resume = done))
    }
    const fail = (error: unknown): void =>
      call.end(call.head.requiresLeader && hasCode(error, 'UNAVAILABLE') ? etcdError('noLeader') : error)
    return {
      receive: (request: LeaseRequest) => {
        const previous = answered
        answered = turns.run(() => renew(request, previous)).catch(fail)
        return answered
      },
      onHalfClose: () => void answered.then(() => call.end()),
      onDrain: () => resume(),
      close: () => resume(),
    }
  }
}

function hasList({ compare, success, failure }: TxnRequest, isList: (range: KeyRange | undefined) => boolean): boolean {
  const lists = (op: RequestOp): boolean =>
    op.requestTxn ? hasList(op.requestTxn, isList) : isList(op.requestRange ?? op.requestDeleteRange)
  return compare.some(isList) || success.some(lists) || failure.some(lists)
}

function nameOf({ path }: Method): string {
  return path.slice(path.lastIndexOf('/') + 1)
}

function unimplemented(what: string, alternative: string | undefined): EtcdError {
  const next = alternative === undefined ? 'docs/etcd.md lists the methods' : `use ${alternative}`
  return new EtcdError(Status.UNIMPLEMENTED, `cordillera: ${what} is not supported; ${next}`)
}
