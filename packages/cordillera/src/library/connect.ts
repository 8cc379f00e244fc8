import { resolve } from 'node:path'
import { inspect } from 'node:util'
import { badRequest, type Clock, silentLogger, waitAtMost } from '@cordillera/base'
import {
  type Cordillera,
  checkDatabaseOptions,
  createDatabase,
  type DatabaseDeps,
  type DatabaseOptions,
} from '@cordillera/database'
import { type ClusterClient, loadClusterClient } from '@cordillera/node'
import { DEFAULT_KEYSPACE } from '@cordillera/ranges'
import { loadWebSocketTransport } from '@cordillera/rpc'
import {
  clearInterval,
  loadTls,
  PauseAwareClock,
  release,
  setInterval,
  systemRandom,
  TokenFile,
  tryParseAddress,
} from '@cordillera/runtime'
import { type Backend, IN_FLIGHT_LIMITS, keepingAlive } from './backend.js'
import { BackendPool } from './backend-pool.js'
import { InFlightLimiter } from './in-flight-limiter.js'
import { checkKeyspace } from './open-keyspace.js'
import { throwWithOptionNames } from './option-names.js'
import { backUp } from './restore.js'
import { RouterBackedStore } from './router-backed-store.js'
import { warnOfWait } from './wait-warnings.js'

export interface ConnectOptions<K, V>
  extends Omit<
    DatabaseOptions<K, V>,
    'createIfMissing' | 'errorIfExists' | 'cacheSize' | 'writeBufferSize' | 'compression'
  > {
  /** The keyspace to use; see `open()`. The first write creates it. Defaults to `'default'`. */
  readonly keyspace?: string
  /** Use TLS. The directory holds `ca.crt`, and may hold `tls.crt` and `tls.key`. */
  readonly tlsDir?: string | undefined
  /**
   * Log in with the token in this file. It is read again when the token stops working. Needs
   * `tlsDir`.
   */
  readonly tokenFile?: string | undefined
}

const CONNECT_OPTIONS = ['keyspace', 'tlsDir', 'tokenFile']

/** Several greetings fit into this time, and a wrong address is still reported soon. */
const LATE_MS = 10_000

/**
 * Connects to a cluster as a client. Each operation goes straight to the leader of its range.
 *
 * `addresses` are peer addresses (`host:port`). One is enough, because the client discovers the
 * other nodes. If it cannot reach some of them, the others relay its connections. Databases with
 * the same addresses share their connections.
 *
 * The database opens in the background, as soon as the cluster has answered or every address has
 * failed once, and within about 3 s. So `await db.open()` does not prove that the cluster is up. If
 * it is not, the client keeps dialling, and calls wait as in any other outage. After 30 s they fail
 * with `UNAVAILABLE`, which says what happened at each address.
 *
 * If the cluster refuses the client, opening fails with `LEVEL_DATABASE_NOT_OPEN`, whose `cause` is
 * `UNAUTHENTICATED` or `HANDSHAKE_REFUSED`. If the database is open by then, the client stops
 * dialling, and every call fails with that refusal.
 *
 * Once the client has reached its cluster, it keeps the process alive until its last database
 * closes. Before that, only pending calls do.
 *
 * @throws `BAD_REQUEST` for an invalid address or option.
 */
export function connect<KDefault = string, VDefault = string>(
  addresses: string | readonly string[],
  options: ConnectOptions<KDefault, VDefault> = {},
): Cordillera<KDefault, VDefault> {
  return createClient(addresses, options, (client, closing) =>
    Promise.race([client.untilTried(), closing]).catch(throwWithOptionNames),
  )
}

/** For commands, whose user is waiting. Opening fails unless the cluster answers within 10 s. */
export function connectOrFail(addresses: readonly string[], options: ConnectOptions<string, string>): Cordillera {
  return createClient(addresses, options, async (client, _, clock) => {
    await waitAtMost(clock, LATE_MS, client.served)
    if (client.unreached !== undefined) throw client.unreached
  })
}

type UntilOpen = (client: ClientBackend['client'], closing: Promise<void>, clock: Clock) => Promise<void>

function createClient<K, V>(
  addresses: string | readonly string[],
  options: ConnectOptions<K, V>,
  untilOpen: UntilOpen,
): Cordillera<K, V> {
  options = checkDatabaseOptions(options, CONNECT_OPTIONS)
  const { keyspace = DEFAULT_KEYSPACE, tlsDir, tokenFile, ...rest } = options
  const known = checkAddresses([addresses].flat())
  checkKeyspace(keyspace)
  if (tokenFile !== undefined && tlsDir === undefined) throw badRequest('the option "tokenFile" needs "tlsDir"')
  const paths = { tokenPath: checkPath('tokenFile', tokenFile), tlsPath: checkPath('tlsDir', tlsDir) }
  const openStore: DatabaseDeps['openStore'] = async (_, closing) => {
    const name = JSON.stringify([paths, ...known])
    const { backend, release } = await clients.use(name, () => startClient(known, paths))
    try {
      await keepingAlive(untilOpen(backend.client!, closing, backend.clock))
    } catch (error) {
      await release()
      throw error
    }
    warnIfLate(backend)
    return new RouterBackedStore(backend, release)
  }
  const clock = new PauseAwareClock()
  return createDatabase(
    { keyspace, openStore, clock, backUp, warnOfWait, optionNames: CONNECT_OPTIONS, isRemote: true },
    rest,
  )
}

const warned = new WeakSet<Backend>()

/** Watches and locks wait without a deadline, so no error would tell them of a wrong address. */
function warnIfLate(backend: Backend): void {
  const { client, clock } = backend
  if (client?.unreached === undefined || warned.has(backend)) return
  warned.add(backend)
  const advice = 'Check that the cluster is running, and that you passed peer addresses, not HTTP addresses'
  const warn = () =>
    client.unreached && warnOfWait(`connect() keeps trying, but ${client.unreached.message}. ${advice}`)
  waitAtMost(clock, LATE_MS, client.served).then(warn, () => {})
}

/** Only databases with the same credentials may share connections. */
interface CredentialPaths {
  readonly tlsPath?: string | undefined
  readonly tokenPath?: string | undefined
}

type ClientBackend = Backend & Required<Pick<Backend, 'client'>>

const clients = new BackendPool()

/** Does not wait for the cluster. */
export async function startClient(
  addresses: readonly string[],
  { tlsPath, tokenPath }: CredentialPaths = {},
): Promise<ClientBackend> {
  const token = tokenPath === undefined ? undefined : new TokenFile(tokenPath)
  const clock = new PauseAwareClock({ holdsProcess: false, onError: (error) => client.fail(error) })
  const random = systemRandom()
  const logger = silentLogger
  const tls = await loadTls(tlsPath, { role: 'client', clock, logger })
  const WebSocketTransport = await loadWebSocketTransport()
  const ClusterClient = await loadClusterClient()
  const transport = new WebSocketTransport({ tls, token, clock, random, logger })
  const client: ClusterClient = ClusterClient.start(addresses, { transport, token, clock, random, logger, release })
  tls?.start()
  const keepAlive = setInterval(() => {}, 2 ** 30).unref()
  let busy = 0
  const countBusy = (change: number): void => {
    busy += change
    if (busy > 0) keepAlive.ref()
    else keepAlive.unref()
  }
  const letGo = (): void => {
    tls?.close()
    clearInterval(keepAlive)
  }
  // From then on, the process stays alive even while all sockets are down.
  client.served.then(
    () => countBusy(1),
    () => {},
  )
  void client.closed.then(letGo)
  return {
    node: client,
    client,
    spans: client.spans,
    grants: token && client,
    clock,
    limiter: new InFlightLimiter(IN_FLIGHT_LIMITS),
    countBusy,
    failure: () => client.failure,
    stop: () => keepingAlive(client.close()),
  }
}

function checkPath(option: string, path: unknown): string | undefined {
  if (path === undefined) return undefined
  if (typeof path === 'string' && path !== '') return resolve(path)
  throw badRequest(`the option "${option}" must be a path`)
}

function checkAddresses(addresses: readonly string[]): readonly string[] {
  const areValid = addresses.length > 0 && addresses.every((address) => tryParseAddress(address) !== undefined)
  if (areValid) return [...addresses].sort()
  throw badRequest(`connect() needs peer addresses like 127.0.0.1:7100, not ${inspect(addresses)}`)
}
