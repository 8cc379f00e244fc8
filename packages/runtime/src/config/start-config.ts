import { resolve } from 'node:path'
import { BOOTSTRAP_LISTEN_MS, type BootstrapConfig, bootstrapConfigFromList, type NodeConfig } from '@cordillera/node'
import { type Address, formatAddress, isLoopback } from '@cordillera/rpc'
import { invalidConfig } from '../errors.js'
import type { LogLevel } from '../platform/log-level.js'
import { type CacheSizes, serverCacheSizes } from './cache-sizes.js'
import type { startSettings } from './setting-values.js'
import type { SettingValues } from './settings.js'

/** The validated configuration of a node. Paths are absolute. */
export interface StartConfig extends CacheSizes {
  readonly dataPath: string
  readonly http: Address
  /** Host names that HTTP requests may use, besides IP addresses and names without a dot. */
  readonly httpHostNames: readonly string[]
  /** Unset if the node does not serve the etcd API. */
  readonly etcd?: Address
  /** Where the node listens for other nodes, and for clients of `connect()`. */
  readonly peer: Address
  /** The address that they are told to dial. */
  readonly advertise: Address
  /** The directory of the certificates. Without it, the node has neither TLS nor logins. */
  readonly tlsPath: string | undefined
  readonly auditsWrites?: boolean
  /** True if other machines can reach the node without TLS. */
  readonly isInsecure: boolean
  /** Set if a node without TLS serves every user of its machine. */
  readonly servesAllUsers?: boolean
  /** Whether a node with an empty directory bootstraps a cluster or joins one. */
  readonly bootstrap: BootstrapConfig
  readonly locality: string
  /** If unset, the node keeps the weight that it has. */
  readonly weight?: number
  /** Set if the node is one of several processes of a machine. */
  readonly sibling?: NodeConfig['sibling']
  /** True if the library started the node. Errors then name its options instead of flags. */
  readonly isEmbedded?: boolean
  /** By default, a fraction of the volume. */
  readonly diskReserveBytes: number | undefined
  readonly compression: boolean
  readonly verifiesTables: boolean
  /** Open what is left of a damaged state database that no other node can repair. */
  readonly acceptsDamage: boolean
  /** How long a stopping node keeps serving. If unset, it follows the checks of `/readyz`. */
  readonly drainWaitMs?: number
  readonly logLevel: LogLevel
}

const INITIAL_NODES = 1
const INITIAL_RANGES = 1

/** Throws `CONFIG_INVALID` if settings contradict each other. */
export function startConfigOf(settings: SettingValues<typeof startSettings>): StartConfig {
  const { data, http, httpHost = [], etcd, peer, advertise = peer, tlsDir, insecure } = settings
  if (data === undefined) throw invalidConfig('--data is missing; name a directory for the data')
  if (isUnspecified(advertise.host)) {
    throw invalidConfig(`other nodes cannot connect to ${advertise.host}; set a reachable address with --advertise`)
  }
  if (etcd?.port === 0) throw invalidConfig('--etcd needs a fixed port, because etcd clients are told the address')
  if (insecure && tlsDir !== undefined) throw invalidConfig('use --tls-dir or --insecure, not both')
  if (settings.auditWrites && tlsDir === undefined) throw invalidConfig('--audit-writes needs --tls-dir')
  const exposed = [advertise, http, peer, etcd].find((address) => address !== undefined && !isLoopback(address.host))
  if (exposed !== undefined && tlsDir === undefined && !insecure) throw tlsRequired(exposed)
  return {
    dataPath: resolve(data),
    http,
    httpHostNames: [...httpHost, http.host, advertise.host, ...(etcd ? [etcd.host] : [])],
    ...(etcd && { etcd }),
    peer,
    advertise,
    tlsPath: tlsDir === undefined ? undefined : resolve(tlsDir),
    ...(settings.auditWrites && { auditsWrites: true }),
    isInsecure: insecure && exposed !== undefined,
    ...(insecure && { servesAllUsers: true }),
    bootstrap: bootstrapConfigOf(settings, advertise),
    locality: settings.locality,
    ...(settings.weight !== undefined && { weight: settings.weight }),
    diskReserveBytes: settings.diskReserveMiB === undefined ? undefined : settings.diskReserveMiB * 2 ** 20,
    ...(settings.memoryMiB === undefined ? serverCacheSizes() : { memoryMiB: settings.memoryMiB }),
    compression: settings.compression,
    verifiesTables: settings.verifyTables,
    acceptsDamage: settings.acceptDamage,
    ...(settings.drainWaitMs !== undefined && { drainWaitMs: settings.drainWaitMs }),
    logLevel: settings.logLevel,
  }
}

/** The address that other nodes and clients are told. They cannot connect to a wildcard. */
export function advertised({ host, port }: Address, { advertise }: StartConfig): string {
  return formatAddress({ host: isUnspecified(host) ? advertise.host : host, port })
}

function tlsRequired(exposed: Address): Error {
  const create = `cordillera cert create certs --host ${isUnspecified(exposed.host) ? 'NAME' : exposed.host}`
  return invalidConfig(
    `other machines can reach ${formatAddress(exposed)}, so the node needs TLS. Run "${create}" once for the cluster, ` +
      'then set --tls-dir to certs/node. Or pass --insecure to let everybody in',
  )
}

function isUnspecified(host: string): boolean {
  return host === '0.0.0.0' || host === '::' || host === '[::]'
}

function bootstrapConfigOf(settings: SettingValues<typeof startSettings>, advertise: Address): BootstrapConfig {
  const { init, join, initialNodes, initialRanges } = settings
  if (init && join !== undefined) throw invalidConfig('use --init to create a cluster or --join to join one, not both')
  if (!init && initialNodes !== undefined) throw invalidConfig('--initial-nodes needs --init')
  const own = formatAddress(advertise)
  const named = new Set(join?.map(formatAddress))
  if (!init && initialRanges !== undefined && !named.has(own)) {
    throw invalidConfig('--initial-ranges needs --init, or a --join that includes this node')
  }
  const isLocal = isLoopback(advertise.host)
  const ranges = initialRanges ?? INITIAL_RANGES
  if (init) {
    // On loopback, no other machine can have been a member.
    const listenMs = isLocal ? 0 : BOOTSTRAP_LISTEN_MS
    // A single-node cluster may have grown since. Only an administrator can rule that out.
    const evidence = isLocal || initialNodes === 1 ? 'none' : 'others'
    return { kind: 'init', nodes: initialNodes ?? INITIAL_NODES, ranges, evidence, listenMs, addresses: [] }
  }
  if (join === undefined) return { kind: 'none' }
  if (named.size === 1 && named.has(own))
    throw invalidConfig('--join names only this node; use --init for a cluster of one node')
  return bootstrapConfigFromList([...named], own, ranges)
}
