import {
  CordilleraError,
  DRAIN_TIMEOUT_MS,
  HTTP_GRACE_MS,
  type Logger,
  loadLazily,
  MemoryBudget,
  waitAtMost,
} from '@cordillera/base'
import { isGreeting, NODE_METRICS, NodeHealth } from '@cordillera/node'
import { Authenticator } from '@cordillera/ranges'
import { defaultMultiRaftLimits } from '@cordillera/replicas'
import {
  type Address,
  defaultTransportLimits,
  formatAddress,
  loadWebSocketTransport,
  type TransportLimits,
} from '@cordillera/rpc'
import { planDisk } from '../config/disk-plan.js'
import { planMemory } from '../config/memory-plan.js'
import { advertised, type StartConfig } from '../config/start-config.js'
import { causeChain } from '../errors.js'
import { ClassicLevelEngine } from '../leveldb/classic-level-engine.js'
import { SocketOwnerGuard } from '../loopback/socket-owner-guard.js'
import type { SupervisorLink } from '../machine/supervisor-link.js'
import { descriptorLimits } from '../platform/descriptor-limits.js'
import { processMemory } from '../platform/process-memory.js'
import { processMetrics } from '../platform/process-metrics.js'
import { SystemClock } from '../platform/system-clock.js'
import { systemRandom } from '../platform/system-random.js'
import { volumeBytesAt } from '../platform/volume.js'
import { loadTls } from '../tls/load-tls.js'
import { version } from '../version.js'
import { startWithRepair } from './accept-damage.js'
import { DataDirectory } from './data-directory.js'
import { DiagnosticsRecorder } from './diagnostics-recorder.js'
import { LastExitFile } from './last-exit.js'
import { loadAddOns } from './load-add-ons.js'
import { loadConsole } from './load-console.js'
import { MemoryMonitor } from './memory-monitor.js'
import { type RunningNode, startInDirectory } from './start-in-directory.js'

export interface StartedNode extends RunningNode {
  readonly httpAddress: Address
  /** Fails `/readyz`, and keeps serving for the drain wait, or for `fallback` if none is set. */
  leaveBalancers(fallback: 0 | 'auto'): Promise<void>
}

/** A server expects load, and large segments mean fewer files to prepare and keep open. */
const LOG = { segmentBytes: 64 << 20, smallSegmentBytes: 8 << 20 }

/** The common limit of 1,024 would leave room for only about 650 HTTP connections. */
const OPEN_FILES_WANTED = 4_096

/** Closing a file needs a thread of the pool, and a stalled disk may hold all of them. */
const GUARD_CLOSE_MS = 100

/**
 * Starts a node with a real disk, clock and sockets. Releases them if it fails.
 *
 * It first locks the directory and binds the HTTP port, so that conflicts show before it contacts
 * other nodes. The HTTP API is live but not ready until the node has started.
 */
export function startNode(
  config: StartConfig,
  output: Logger,
  clock = new SystemClock(),
  supervisor?: SupervisorLink,
): Promise<StartedNode> {
  const { dataPath: path, acceptsDamage } = config
  const recorder = new DiagnosticsRecorder(clock)
  const logger = recorder.wrap(output)
  return startWithRepair({ path, acceptsDamage, log: LOG, supervisorPid: supervisor?.supervisorPid }, logger, () =>
    startOnce(config, logger, clock, recorder, supervisor),
  )
}

async function startOnce(
  config: StartConfig,
  logger: Logger,
  clock: SystemClock,
  recorder: DiagnosticsRecorder,
  supervisor: SupervisorLink | undefined,
): Promise<StartedNode> {
  // The server takes as long to load as everything else, and most library users never need it.
  const { HttpServer, hashToken } = await loadLazily(() => import('@cordillera/server'))
  const addOns = await loadAddOns(config)
  const WebSocketTransport = await loadWebSocketTransport()
  const { memoryMiB, rowCacheMiB } = config
  logger.info('starting', { version, data: config.dataPath, node: process.version, memoryMiB, rowCacheMiB })
  const processes = supervisor?.plan.count ?? 1
  const disk = planDisk((await volumeBytesAt(config.dataPath)) / processes, config.diskReserveBytes)
  const memory = planMemory(config, processMemory(processes), disk)
  const budget = new MemoryBudget(clock, memory.budgetBytes)
  const random = systemRandom()
  const advertise = formatAddress(config.advertise)
  const addresses = { http: formatAddress(config.http), peer: advertise, supervisorPid: supervisor?.supervisorPid }
  const tls = await loadTls(config.tlsPath, { role: 'node', clock, logger })
  const authenticator = tls && new Authenticator({ clock, logger, hashToken, auditsWrites: config.auditsWrites })
  if (config.isInsecure)
    logger.warn('insecure', { detail: 'anybody who can reach this node can read and change all data; use --tls-dir' })
  const { compression, verifiesTables } = config
  const engine = { memory: memory.engine, tableBytesMax: disk.tableBytes, compression, verifiesTables }
  const stopping = new AbortController()
  const directory = await DataDirectory.take(config.dataPath, addresses, (state, { mayCreate }) =>
    ClassicLevelEngine.open(state, { mayCreate, logger, stopSignal: stopping.signal, ...engine }),
  )
  const { openFilesMax, httpConnectionsMax, peerConnectionsMax } = descriptorLimits()
  if (openFilesMax < OPEN_FILES_WANTED) logger.warn('few-descriptors', { openFilesMax, wanted: OPEN_FILES_WANTED })
  const release = async (error: unknown): Promise<never> => {
    await directory.close()
    throw error
  }
  const isGuarded = tls === undefined && !config.servesAllUsers
  const loopbackGuard = isGuarded ? await SocketOwnerGuard.open(logger).catch(release) : undefined
  const options = {
    clock,
    logger,
    budget,
    hostNames: config.httpHostNames,
    tls,
    loopbackGuard,
    authenticator,
    version,
    nodeMetrics: NODE_METRICS,
    processMetrics,
    machine: supervisor,
    history: () => recorder.history(),
    loadConsole,
    limits: {
      connectionsMax: Math.min(httpConnectionsMax, memory.httpConnectionsMax),
    },
  }
  const server = await HttpServer.create(options, addOns).catch(async (error) => {
    await loopbackGuard?.close()
    return release(error)
  })
  if (supervisor !== undefined) supervisor.server = server
  const sampling = recorder.startSampling(() => server.metrics.sample())
  server.requestGate.onClosing(() => sampling.cancel())
  tls?.start()
  server.requestGate.onClosing(() => tls?.close())
  server.requestGate.onClosing(() => authenticator?.audit.close())
  const limits = peerPortLimits(Math.min(peerConnectionsMax, memory.peerConnectionsMax), memory.backlogBytesMax)
  const transport = new WebSocketTransport({
    listen: config.peer,
    advertise,
    tls,
    loopbackGuard,
    authenticator,
    isAllowedForClients: isGreeting,
    clock,
    random,
    logger,
    limits,
    budget,
  })
  const memoryMonitor = await MemoryMonitor.start(config.dataPath, clock, logger)
  try {
    const listensNow = supervisor === undefined || supervisor.plan.role === 'opening'
    const httpAddress = listensNow
      ? await reportListening(server.listen(config.http), 'http', config.http, logger)
      : config.http
    if (listensNow)
      for (const port of server.addOns) await reportListening(port.listen(), port.name, port.address, logger)
    const { bootstrap, locality, isEmbedded = false } = config
    // Each store sees the same free space, and all of them may flush at once.
    const diskReserveBytes = disk.reserveBytes * processes
    const log = { ...LOG, ...disk.log, cacheBytesMax: memory.logCacheBytes }
    const replicas = {
      ...defaultMultiRaftLimits,
      ...memory.replicas,
      valueBytesMax: memory.valueBytesMax,
      store: { ...defaultMultiRaftLimits.store, diskReserveBytes, isEmbedded },
    }
    const lastFailure = await new LastExitFile(config.dataPath).lastingFailure()
    const security = () => ({ isInsecure: config.isInsecure === true, certificate: tls?.report() ?? null })
    const { metrics, requestGate } = server
    const observer = { onLogSync: metrics.onLogSync.bind(metrics), onWaiting: requestGate.wait.bind(requestGate) }
    const running = await startInDirectory(
      directory,
      {
        peerAddress: advertise,
        httpAddress: advertised(config.http, config),
        etcdAddress: config.etcd && advertised(config.etcd, config),
        bootstrap,
        locality,
        weight: config.weight,
        sibling: config.sibling,
        replicas,
        lastFailure,
        log,
        state: memory.state,
        router: { limits: memory.router, budget },
        backlogBytesMax: memory.backlogBytesMax,
        // Only a start that fails leads to a repair.
        awaitsReplay: config.acceptsDamage,
      },
      {
        clock,
        random,
        transport,
        logger,
        observer,
        security,
        memory: () => memoryMonitor.report(),
        authenticator,
        diagnostics: recorder,
        requests: metrics.requests,
      },
      NodeHealth,
    )
    const { node, lossDetector } = running
    server.requestGate.serve(node)
    for (const port of server.addOns) port.serve(node)
    recorder.sample()
    void node.failed.then((error) => {
      server.requestGate.fail(error.message)
      void memoryMonitor.close()
      // With a stalled disk the process may be slow to exit, so disconnect the clients now.
      void server.close(0)
      void loopbackGuard?.close()
    })
    let leaving: Promise<void> | undefined
    const leaveBalancers = (fallback: 0 | 'auto'): Promise<void> => {
      node.prepareToStop()
      leaving ??= server.drain(config.drainWaitMs ?? (node.isAlone ? 0 : fallback))
      return leaving
    }
    const stop = async (): Promise<void> => {
      await leaveBalancers(0)
      stopping.abort()
      if (supervisor === undefined) await server.close(HTTP_GRACE_MS)
      else {
        // The last requests of a sibling may need a range that only this process has.
        await supervisor.awaitBarrier('http-closed', server.close(HTTP_GRACE_MS), HTTP_GRACE_MS)
        await supervisor.awaitBarrier('drained', node.drain(DRAIN_TIMEOUT_MS), DRAIN_TIMEOUT_MS)
      }
      // A stalled disk must not hold up the stop.
      void memoryMonitor.close()
      await running.stop().finally(() => loopbackGuard && waitAtMost(clock, GUARD_CLOSE_MS, loopbackGuard.close()))
    }
    return { httpAddress, node, leaveBalancers, lossDetector, stop }
  } catch (error) {
    await Promise.allSettled([server.close(0), transport.close(), memoryMonitor.close(), directory.close()])
    await loopbackGuard?.close()
    throw listenError(error, formatAddress(config.peer), '--peer')
  }
}

async function reportListening(
  listening: Promise<Address>,
  api: string,
  address: Address,
  logger: Logger,
): Promise<Address> {
  const bound = await listening.catch((error) => {
    throw listenError(error, formatAddress(address), `--${api}`)
  })
  logger.info(`${api}-listening`, { address: formatAddress(bound) })
  return bound
}

/** Keeps some of the connections for other nodes. */
function peerPortLimits(connectionsMax: number, backlogBytesMax: number): Partial<TransportLimits> {
  const { clientsMax, handshakesMax, queueBytesMax } = defaultTransportLimits
  return {
    connectionsMax,
    queueBytesMax: Math.min(queueBytesMax, backlogBytesMax),
    clientsMax: Math.min(clientsMax, Math.floor(connectionsMax / 2)),
    handshakesMax: Math.min(handshakesMax, Math.floor(connectionsMax / 4)),
  }
}

/** Turns a failure to listen into an error that names the flag to change. */
function listenError(error: unknown, address: string, flag: string): unknown {
  if (error instanceof CordilleraError && error.details?.flag !== undefined) return error
  for (const { code, syscall } of causeChain(error)) {
    const reason = ['listen', 'bind', 'getaddrinfo'].includes(syscall ?? '') ? LISTEN_ERRORS[code ?? ''] : undefined
    if (reason === undefined) continue
    return new CordilleraError('CONFIG_INVALID', {
      detail: `${address} ${reason}; choose another ${flag}`,
      details: { flag },
      cause: error,
    })
  }
  return error
}

const LISTEN_ERRORS: Readonly<Record<string, string>> = {
  EADDRINUSE: 'is in use',
  EADDRNOTAVAIL: 'is not an address of this machine',
  EACCES: 'needs privileges that this user lacks',
  ENOTFOUND: 'has an unknown host name',
}
