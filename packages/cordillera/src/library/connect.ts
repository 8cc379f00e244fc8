import { randomBytes } from 'node:crypto'
import { resolve } from 'node:path'
import { CordilleraError, SeededRandom, silentLogger } from '@cordillera/base'
import { ClusterClient } from '@cordillera/node'
import { DEFAULT_KEYSPACE } from '@cordillera/ranges'
import { WebSocketTransport } from '@cordillera/rpc'
import { tryParseAddress } from '../config/address.js'
import { readClusterSecret } from '../config/cluster-secret.js'
import { Cordillera, type DatabaseOptions } from '../database/database.js'
import { SystemClock } from '../platform/system-clock.js'
import { NodesInUse } from './backend-pool.js'
import { NodeStore } from './backend-store.js'
import { checkKeyspace } from './open-keyspace.js'
import { type EmbeddedNode, newWindow } from './standalone-node.js'

export interface ConnectOptions<K, V> extends Omit<DatabaseOptions<K, V>, 'createIfMissing' | 'errorIfExists'> {
  /**
   * Which keyspace of the cluster; it is made by its first entry. Named as for `open()`.
   *
   * @defaultValue `'default'`
   */
  readonly keyspace?: string | undefined
  /** The file with the cluster's secret, where it has one. */
  readonly clusterSecretFile?: string | undefined
}

/** How long to wait for the first answer from any node. */
const TIMEOUT_MS = 10_000

/**
 * Opens a database of a cluster without a node: operations go from here straight to the nodes that lead their ranges.
 *
 * `addresses` are peer addresses (`host:port`); one that answers is enough, the others are learned from it, and from then on followed
 * wherever they go. It opens in the background, and fails with `LEVEL_DATABASE_NOT_OPEN` when nobody answers for 10 s (the code of
 * its `cause` is `UNAVAILABLE`) or the cluster does not want this client (`HANDSHAKE_REFUSED`). Databases of one process that name
 * the same addresses share their connections, which keep the process from ending until the last of them is closed.
 *
 * Throws CONFIG_INVALID for addresses that are none, and BAD_REQUEST for a keyspace that cannot be one.
 */
export function connect<KDefault = string, VDefault = string>(
  addresses: string | readonly string[],
  options: ConnectOptions<KDefault, VDefault> = {},
): Cordillera<KDefault, VDefault> {
  const { keyspace = DEFAULT_KEYSPACE, clusterSecretFile, ...rest } = options
  const known = checkAddresses(typeof addresses === 'string' ? [addresses] : addresses)
  checkKeyspace(keyspace)
  const secretPath = clusterSecretFile === undefined ? undefined : resolve(clusterSecretFile)
  const openStore = async (): Promise<NodeStore> => {
    const name = JSON.stringify([secretPath, ...known])
    const { embedded, release } = await clients.use(name, () => startClient(known, secretPath))
    return new NodeStore(embedded, release)
  }
  return new Cordillera({ keyspace, openStore, isRemote: true }, rest)
}

/** The clients of this process. */
const clients = new NodesInUse()

async function startClient(addresses: readonly string[], secretPath: string | undefined): Promise<EmbeddedNode> {
  const secret = secretPath === undefined ? {} : { secret: await readClusterSecret(secretPath) }
  const clock = new SystemClock()
  const random = new SeededRandom(randomBytes(6).readUIntLE(0, 6))
  const logger = silentLogger
  const transport = new WebSocketTransport({ ...secret, clock, random, logger })
  const node = await ClusterClient.connect(addresses, TIMEOUT_MS, { transport, clock, random, logger })
  return {
    ...{ node, spans: node.spans, clock, window: newWindow(), stop: () => node.close() },
    get failure() {
      return node.failure
    },
  }
}

function checkAddresses(addresses: readonly string[]): readonly string[] {
  const isKnown = addresses.length > 0 && addresses.every((address) => tryParseAddress(address) !== undefined)
  if (isKnown) return [...addresses].sort()
  const detail = `connect() needs peer addresses like 127.0.0.1:7100, not "${addresses}"`
  throw new CordilleraError('CONFIG_INVALID', { detail })
}
