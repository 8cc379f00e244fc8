import { resolve } from 'node:path'
import { badRequest, silentLogger } from '@cordillera/base'
import { type Cordillera, checkDatabaseOptions, createDatabase, type DatabaseOptions } from '@cordillera/database'
import { loadClusterClient } from '@cordillera/node'
import { DEFAULT_KEYSPACE } from '@cordillera/ranges'
import { loadWebSocketTransport } from '@cordillera/rpc'
import { loadTls, RunningClock, release, systemRandom, TokenFile, tryParseAddress } from '@cordillera/runtime'
import { type Backend, WINDOW_LIMITS } from './backend.js'
import { BackendPool } from './backend-pool.js'
import { BackendStore } from './backend-store.js'
import { checkKeyspace } from './open-keyspace.js'
import { OperationWindow } from './operation-window.js'
import { backUp } from './restore.js'
import { warnOfWait } from './wait-warnings.js'

export interface ConnectOptions<K, V>
  extends Omit<
    DatabaseOptions<K, V>,
    'createIfMissing' | 'errorIfExists' | 'cacheSize' | 'writeBufferSize' | 'compression'
  > {
  /** The keyspace to use; see `open()`. The first write creates it. Defaults to `'default'`. */
  readonly keyspace?: string | undefined
  /** Use TLS. The directory holds `ca.crt`, and may hold `tls.crt` and `tls.key`. */
  readonly tlsDir?: string | undefined
  /**
   * Log in with the token in this file. It is read again when the token stops working. Needs
   * `tlsDir`.
   */
  readonly tokenFile?: string | undefined
}

const CONNECT_OPTIONS = ['keyspace', 'tlsDir', 'tokenFile']

/**
 * How long to wait for the first answer from any node. Several greetings fit into it, and a wrong
 * address still fails soon.
 */
const TIMEOUT_MS = 10_000

/**
 * Connects to a cluster as a client. Each operation goes straight to the leader of its range.
 *
 * `addresses` are peer addresses (`host:port`). One is enough, because the client discovers the
 * other nodes. If it cannot reach some of them, the others relay its connections. Databases with
 * the same addresses share their connections, which keep the process alive until the last closes.
 *
 * The database opens in the background. If that fails, the error is `LEVEL_DATABASE_NOT_OPEN`. Its
 * `cause` is `UNAUTHENTICATED`, `HANDSHAKE_REFUSED`, or `UNAVAILABLE` if no node answered for 10 s.
 *
 * @throws `BAD_REQUEST` for an invalid address or option.
 */
export function connect<KDefault = string, VDefault = string>(
  addresses: string | readonly string[],
  options: ConnectOptions<KDefault, VDefault> = {},
): Cordillera<KDefault, VDefault> {
  checkDatabaseOptions(options, CONNECT_OPTIONS)
  const { keyspace = DEFAULT_KEYSPACE, tlsDir, tokenFile, ...rest } = options
  const known = checkAddresses(typeof addresses === 'string' ? [addresses] : addresses)
  checkKeyspace(keyspace)
  if (tokenFile !== undefined && tlsDir === undefined) throw badRequest('the option "tokenFile" needs "tlsDir"')
  const paths = { tokenPath: checkPath('tokenFile', tokenFile), tlsPath: checkPath('tlsDir', tlsDir) }
  const openStore = async (): Promise<BackendStore> => {
    const name = JSON.stringify([paths, ...known])
    const { backend, release } = await clients.use(name, () => startClient(known, paths))
    return new BackendStore(backend, release)
  }
  const clock = new RunningClock()
  return createDatabase(
    { keyspace, openStore, clock, backUp, warnOfWait, optionNames: CONNECT_OPTIONS, isRemote: true },
    rest,
  )
}

/** Only databases with the same credentials may share connections. */
interface CredentialPaths {
  readonly tlsPath?: string | undefined
  readonly tokenPath?: string | undefined
}

const clients = new BackendPool()

export async function startClient(
  addresses: readonly string[],
  { tlsPath, tokenPath }: CredentialPaths = {},
): Promise<Backend> {
  const token = tokenPath === undefined ? undefined : new TokenFile(tokenPath)
  const onError = (error: unknown): void => void connecting.then((node) => node.fail(error)).catch(() => {})
  const clock = new RunningClock({ onError })
  const random = systemRandom()
  const logger = silentLogger
  const tls = await loadTls(tlsPath, { role: 'client', clock, logger })
  const WebSocketTransport = await loadWebSocketTransport()
  const ClusterClient = await loadClusterClient()
  const transport = new WebSocketTransport({ tls, token, clock, random, logger })
  const connecting = ClusterClient.connect(addresses, TIMEOUT_MS, { transport, token, clock, random, logger, release })
  const node = await connecting
  tls?.start()
  const stop = (): Promise<void> => {
    tls?.close()
    return node.close()
  }
  const window = new OperationWindow(WINDOW_LIMITS)
  return { node, spans: node.spans, grants: token && node, clock, window, failure: () => node.failure, stop }
}

function checkPath(option: string, path: unknown): string | undefined {
  if (path === undefined) return undefined
  if (typeof path === 'string' && path !== '') return resolve(path)
  throw badRequest(`the option "${option}" must be a path`)
}

function checkAddresses(addresses: readonly string[]): readonly string[] {
  const areValid = addresses.length > 0 && addresses.every((address) => tryParseAddress(address) !== undefined)
  if (areValid) return [...addresses].sort()
  throw badRequest(`connect() needs peer addresses like 127.0.0.1:7100, not "${addresses}"`)
}
