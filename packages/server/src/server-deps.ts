import type { Socket } from 'node:net'
import {
  type Clock,
  type Logger,
  type LoopbackGuard,
  MemoryBudget,
  type MemoryReservation,
  SMALL_CALL_BYTES,
  type Tls,
} from '@cordillera/base'
import type { Authenticator } from '@cordillera/ranges'
import { AllowedHosts } from './access/cross-site.js'
import { LoginCache } from './access/login-cache.js'
import type { BuiltConsole } from './console-file-server.js'
import { defaultHttpLimits, type HttpLimits, UNAUTHENTICATED_FRACTION } from './limits.js'
import { AcceptStarvationGuard } from './load/accept-starvation-guard.js'
import { TimeSlicer } from './load/time-slicer.js'
import { RequestGate } from './request-gate.js'
import type { MetricInfo } from './served-node.js'
import { LockService } from './services/lock-service.js'
import { ReadinessProbeMonitor } from './services/readiness-probe-monitor.js'
import { RequestMeter } from './services/request-meter.js'
import { WatchStreamRegistry } from './services/watch-stream-registry.js'

export interface HttpServerOptions {
  readonly clock: Clock
  readonly logger: Logger
  /** The memory that the clients of all ports may hold. Default: 512 MiB. */
  readonly budget?: MemoryBudget
  readonly limits?: Partial<HttpLimits>
  /** Host names that clients may use. IP addresses and names without a dot always work. */
  readonly hostNames?: readonly string[]
  /** Serves HTTPS instead of HTTP, under any host name. */
  readonly tls?: Tls<Socket> | undefined
  /** Without `tls`: lets other users of the machine ask only for health and metrics. */
  readonly loopbackGuard?: LoopbackGuard<Socket> | undefined
  /** Makes clients log in. Without it, everybody may do everything. */
  readonly authenticator?: Authenticator | undefined
  /** The metrics that the node will report. They are 0 until it has started. */
  readonly nodeMetrics?: readonly MetricInfo[]
  /** Returns further metrics in the text format of Prometheus. */
  readonly processMetrics?: () => string
  /** The release, for `cordillera_build_info`. */
  readonly version?: string
  /** Returns the recent log events and metrics of this process as JSON. */
  readonly history?: () => string
  /** Loads the files of the web console. Without it, the server has none. */
  readonly loadConsole?: (() => Promise<BuiltConsole>) | undefined
  /** Set if several processes share the address. */
  readonly machine?: MachineHealth | undefined
}

/** Combines the answers of all processes behind an address. */
export interface MachineHealth {
  /** `balancer` is the address that checks `/readyz`. */
  whyUnready(balancer: string, needsAllRanges: boolean): Promise<string | undefined>
  metrics(): Promise<string>
}

/** The state that all handlers of one server share. */
export interface ServerDeps {
  readonly clock: Clock
  readonly logger: Logger
  readonly limits: HttpLimits
  readonly meter: RequestMeter
  readonly requestGate: RequestGate
  /** Undefined if the cluster has no access control. */
  readonly logins: LoginCache | undefined
  readonly budget: MemoryBudget
  /** Opens the memory of a call. Before a valid login, the client's address stands for its user. */
  readonly memoryOf: (socket: Socket, pool?: string, exemptBytes?: number) => MemoryReservation
  readonly balancers: ReadinessProbeMonitor
  readonly streams: WatchStreamRegistry
  readonly locks: LockService
  readonly slicer: TimeSlicer
  readonly acceptGuard: AcceptStarvationGuard
  readonly hosts: AllowedHosts
  // The rest are the `HttpServerOptions` of the same names, with their defaults filled in.
  readonly nodeMetrics: readonly MetricInfo[]
  readonly processMetrics: () => string
  readonly version: string
  readonly history: () => string
  readonly loadConsole: (() => Promise<BuiltConsole>) | undefined
  readonly machine: MachineHealth | undefined
  readonly tls: Tls<Socket> | undefined
  readonly loopbackGuard: LoopbackGuard<Socket> | undefined
}

export function createServerDeps(options: HttpServerOptions): ServerDeps {
  const { clock, logger } = options
  const limits: HttpLimits = { ...defaultHttpLimits, ...options.limits }
  const meter = new RequestMeter(clock)
  const logins = options.authenticator && new LoginCache(options.authenticator, limits.connectionsMax)
  const requestGate = new RequestGate(logins)
  const budget = options.budget ?? new MemoryBudget(clock, 512 << 20)
  const unauthenticated = budget.pool('unauthenticated', UNAUTHENTICATED_FRACTION)
  for (const name of ['http', 'admin']) budget.pool(name)
  const memoryOf = (socket: Socket, pool = 'http', exemptBytes = SMALL_CALL_BYTES): MemoryReservation => {
    const user = logins?.userOf(socket)
    if (logins !== undefined && user === undefined) return unauthenticated.open(socket.remoteAddress, exemptBytes)
    return budget.pool(pool).open(user, exemptBytes)
  }
  return {
    clock,
    logger,
    limits,
    meter,
    requestGate,
    logins,
    budget,
    memoryOf,
    nodeMetrics: options.nodeMetrics ?? [],
    processMetrics: options.processMetrics ?? (() => ''),
    version: options.version ?? 'unknown',
    history: options.history ?? (() => '{}'),
    loadConsole: options.loadConsole,
    balancers: new ReadinessProbeMonitor(clock),
    streams: new WatchStreamRegistry(clock, budget.pool('watch'), limits.connectionsMax),
    locks: new LockService(clock, requestGate, logins, budget),
    slicer: new TimeSlicer(clock),
    acceptGuard: new AcceptStarvationGuard(clock),
    machine: options.machine,
    tls: options.tls,
    loopbackGuard: options.loopbackGuard,
    hosts: new AllowedHosts(options.tls === undefined ? options.hostNames : 'any'),
  }
}
